/**
 * Access control of the dashboard. On a loopback address it may be open to every local user; any other
 * address requires TLS and a token.
 */
import { loadSecret } from '#cli/shared/secret.ts'
import { loadCertificate } from '#cli/shared/tls.ts'
import { Fault } from '#lib/fault.ts'
import type { ServerCertificate } from '#io/net/http.ts'
import { isLocal } from '#io/net/transport.ts'
import type { OptionTable, OptionValues } from '#lib/options.ts'

const tokenOptions = {
  dashboardToken: {
    flag: 'dashboard-token',
    type: 'text',
    secret: 'value',
    value: 'token',
    group: 'Access control',
    help: 'Access token of the dashboard, at least 16 characters. Prefer the environment or a file',
  },
  dashboardTokenPath: {
    flag: 'dashboard-token-file',
    type: 'text',
    value: 'file',
    group: 'Access control',
    help: 'Read --dashboard-token from a file',
  },
} as const satisfies OptionTable

export const accessOptions = {
  dashboardCertPath: {
    flag: 'dashboard-cert',
    type: 'text',
    value: 'file',
    group: 'Access control',
    help: 'Serve HTTPS with this PEM certificate. Requires --dashboard-key',
  },
  dashboardKeyPath: {
    flag: 'dashboard-key',
    type: 'text',
    value: 'file',
    group: 'Access control',
    help: 'Private key of --dashboard-cert, in PEM',
  },
  ...tokenOptions,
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
  const { host, port, dashboardCertPath, dashboardKeyPath } = values
  const token = readDashboardToken(values)
  const hasTls = dashboardCertPath !== undefined || dashboardKeyPath !== undefined
  if (!isLocal(`${host}:${port}`) && (!hasTls || token === undefined))
    throw new Fault(
      'dashboard/exposed',
      `the dashboard would be open to every machine that can reach ${host}: add --dashboard-cert, --dashboard-key and --dashboard-token-file, or omit --host and put an authenticating proxy in front of http://127.0.0.1:${port}`,
      { host },
    )
  return {
    token,
    certificate: hasTls ? loadCertificate('dashboard', dashboardCertPath, dashboardKeyPath) : undefined,
  }
}

/**
 * Reads the dashboard token from its option or file. Returns undefined if neither is set.
 *
 * @throws Fault options/secret
 */
function readDashboardToken(values: OptionValues<typeof tokenOptions>): string | undefined {
  return loadSecret('dashboard-token', values.dashboardToken, values.dashboardTokenPath)
}
