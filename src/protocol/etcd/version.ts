/**
 * The etcd version whose API quorate implements. Clients parse it: Kubernetes uses watch progress only from 3.5.13 on,
 * and Patroni and Python's client accept only integers between the dots.
 */
export const ETCD_VERSION = "3.7.4";
/** The same version with patch level 0. */
export const ETCD_CLUSTER_VERSION = "3.7.0";
