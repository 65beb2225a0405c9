/** Who can open the page: every user of this machine, or, with TLS and a token, everyone who knows the token. */
import { secretFrom } from '#cli/shared/secret.ts'
import { certificateFrom } from '#cli/shared/tls.ts'
import { Fault } from '#lib/fault.ts'
import type { ServerCertificate } from '#io/net/http.ts'
import { isLocal } from '#io/net/transport.ts'
import type { OptionTable, OptionValues } from '#lib/options.ts'

/** Of a dashboard, and of programs that read one. */
export const tokenOptions = {
  pageToken: {
    flag: 'page-token',
    type: 'text',
    value: 'TEXT',
    secret: 'value',
    help: 'the token that opens the page, at least 16 characters; better in the environment or a file',
  },
  pageTokenPath: { flag: 'page-token-file', type: 'text', value: 'FILE', help: 'file that holds the token' },
} as const satisfies OptionTable

export const accessOptions = {
  pageCertPath: {
    flag: 'page-cert',
    type: 'text',
    value: 'FILE',
    help: 'PEM certificate that browsers trust: the page is then served over HTTPS; needs --page-key',
  },
  pageKeyPath: { flag: 'page-key', type: 'text', value: 'FILE', help: 'PEM private key of --page-cert' },
  ...tokenOptions,
} as const satisfies OptionTable

export interface Access {
  readonly certificate: ServerCertificate | undefined
  readonly token: string | undefined
}

/** @throws Fault dashboard/open, options/tls, options/secret */
export function accessIn(
  values: OptionValues<typeof accessOptions> & { readonly host: string; readonly port: number },
): Access {
  const { host, port, pageCertPath, pageKeyPath } = values
  const token = tokenIn(values)
  const hasTls = pageCertPath !== undefined || pageKeyPath !== undefined
  if (!isLocal(`${host}:${port}`) && (!hasTls || token === undefined))
    throw new Fault(
      'dashboard/open',
      `the page would be open to every machine that reaches ${host}: add --page-cert, --page-key and --page-token-file, or leave --host out and put a proxy with a login before http://127.0.0.1:${port}`,
      { host },
    )
  return { token, certificate: hasTls ? certificateFrom('page', pageCertPath, pageKeyPath) : undefined }
}

/** @throws Fault options/secret */
export function tokenIn(values: OptionValues<typeof tokenOptions>): string | undefined {
  return secretFrom('page-token', values.pageToken, values.pageTokenPath)
}
