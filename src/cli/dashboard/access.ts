/** Who can open the page: every user of this machine, or, with TLS and a token, everyone who knows the token. */
import { secretFrom } from '#cli/shared/secret.ts'
import { certificateFrom } from '#cli/shared/tls.ts'
import { Fault } from '#lib/fault.ts'
import type { ServerCertificate } from '#io/net/http.ts'
import { isLocal } from '#io/net/transport.ts'
import type { OptionTable, OptionValues } from '#lib/options.ts'

/** Of a dashboard, and of programs that read one. */
export const tokenOptions = {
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

export interface Access {
  readonly certificate: ServerCertificate | undefined
  readonly token: string | undefined
}

/** @throws Fault dashboard/exposed, options/tls, options/secret */
export function accessIn(
  values: OptionValues<typeof accessOptions> & { readonly host: string; readonly port: number },
): Access {
  const { host, port, dashboardCertPath, dashboardKeyPath } = values
  const token = tokenIn(values)
  const hasTls = dashboardCertPath !== undefined || dashboardKeyPath !== undefined
  if (!isLocal(`${host}:${port}`) && (!hasTls || token === undefined))
    throw new Fault(
      'dashboard/exposed',
      `the page would be open to every machine that reaches ${host}: add --dashboard-cert, --dashboard-key and --dashboard-token-file, or leave --host out and put a proxy with a login before http://127.0.0.1:${port}`,
      { host },
    )
  return {
    token,
    certificate: hasTls ? certificateFrom('dashboard', dashboardCertPath, dashboardKeyPath) : undefined,
  }
}

/** @throws Fault options/secret */
export function tokenIn(values: OptionValues<typeof tokenOptions>): string | undefined {
  return secretFrom('dashboard-token', values.dashboardToken, values.dashboardTokenPath)
}
