/** The environment for a process that may download packages. It has the certificates that vitest.config.ts hides from all others. */
export function installerEnv(): NodeJS.ProcessEnv {
  return { NODE_EXTRA_CA_CERTS: process.env.QUORATE_INSTALLER_CA_CERTS, ...process.env };
}
