/** Whether this process runs on Kubernetes, where no command of systemd works. The kubelet sets this variable in each container. */
export function isInPod(): boolean {
  return Boolean(process.env.KUBERNETES_SERVICE_HOST);
}
