/**
 * Access control of the dashboard. On a loopback address it may be open to every local user; any other
 * address requires TLS and a token.
 */
import { loadSecretFile, secretOptions } from '#service/runtime/credentials/secret.ts'
import { httpsOptions, loadCertificate, tlsOptions } from '#service/runtime/credentials/tls.ts'
import { Fault } from '#base/lib/fault.ts'
import type { ServerCertificate } from '#base/io/net/http.ts'
import { isLocal } from '#base/io/net/transport.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import { listenOptions } from '#cluster/net/options.ts'
import { dashboardOptions } from '#cluster/status/options.ts'
import { gossipOptions } from '#cluster/gossip/options.ts'
import { logOptions } from '#service/runtime/output/logging.ts'

export const accessOptions = {
  ...httpsOptions,
  dashboardTokenPath: {
    flag: 'dashboard-token-file',
    type: 'text',
    value: 'file',
    group: 'Access control',
    help: "File with the dashboard's access token, of at least 16 characters",
  },
} as const satisfies OptionTable

export interface DashboardAccess {
  readonly certificate: ServerCertificate | undefined
  readonly token: string | undefined
}

/**
 * Loads the dashboard's certificate and token, and verifies that a non-loopback address has both.
 *
 * @throws Fault dashboard/exposed, options/tls, options/secret
 */
export function loadAccess(
  values: OptionValues<typeof accessOptions> & { readonly host: string; readonly port: number },
): DashboardAccess {
  const { host, port, httpsCertPath, httpsKeyPath } = values
  const token = loadSecretFile('dashboard-token-file', values.dashboardTokenPath)

  const hasTls = httpsCertPath !== undefined || httpsKeyPath !== undefined
  if (!isLocal(`${host}:${port}`) && (!hasTls || token === undefined))
    throw new Fault(
      'dashboard/exposed',
      `the dashboard would be open to every machine that can reach ${host}: add --https-cert, --https-key and --dashboard-token-file, or omit --host and put an authenticating proxy in front of http://127.0.0.1:${port}`,
      { host },
    )

  return {
    token,
    certificate: hasTls ? loadCertificate(httpsCertPath, httpsKeyPath) : undefined,
  }
}

/** All options of `drover dashboard`. */
export const dashboardCommandOptions = {
  ...dashboardOptions,
  ...accessOptions,
  ...listenOptions('a free port on 127.0.0.1'),
  ...gossipOptions,
  ...secretOptions,
  ...tlsOptions,
  ...logOptions,
}
