/**
 * Normalizes the value of an address option, so that all commands accept the same short forms. It refuses
 * credentials wherever they would be ignored, or printed as part of a path or an address.
 */
import { homedir } from 'node:os'
import type { AddressKind, OptionSpec } from '#base/lib/options.ts'

const HOST_AND_PORT = /^(\[[\da-f:.]+\]|[\w.-]*):(\d+)(\/.*)?$/i
const SCHEME = /^([a-z][a-z\d+.-]*):\/\//i

/** Matches a path that is more likely a URL with a missing or mistyped scheme, whose rest may be an API key. */
const LIKE_URL = /:\/\/|^(https?|wss?)[:/]|^(\/\/)?(localhost|\w[\w-]*(\.[\w-]+)+|[\w-]+(?=:))(:\d+)?[/?]/i
const SOCKET_FILE = /^[^:]*\.(ipc|sock|socket)$/
/** Matches a URL with a user, with a password (which may contain a slash), or with a query other than a generation. */
const URL_CREDENTIALS = /:\/\/([^/]*@|[^/]*:.*@|.*\?(?!generation=[^&]*$))|^s3:\/\/[^/]*:/i
/** Matches `USER:PASSWORD@HOST` without a scheme. */
const BARE_CREDENTIALS = /^(?!(peer:|\d+=)?unix:)[^/]*:(?!\/\/).*@/

const KAFKA = '--kafka-sasl, --kafka-user and --kafka-password'
const S3 = 'AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY'
const ETCD = 'ETCDCTL_USER and ETCDCTL_PASSWORD'
/** Where the credentials belong, by the flag of a service's address. Those of a member are the cluster's secret. */
const CREDENTIAL_OPTIONS: Readonly<Record<string, string>> = {
  feed: KAFKA,
  kafka: KAFKA,
  snapshots: S3,
  's3-endpoint': S3,
  control: ETCD,
  etcd: ETCD,
}

const HTTP = { schemes: ['http', 'https'], forms: 'HOST:PORT or an http(s):// URL' }

/** The kinds of address that are URLs. The first two schemes are the defaults without and with TLS. */
const URL_KINDS: { readonly [Kind in AddressKind]?: typeof HTTP } = {
  client: {
    schemes: ['http', 'https', 'ws', 'wss', 'ipc'],
    forms:
      'the path of an IPC socket (with ./ if it begins like a host name), HOST:PORT, or an http(s):// or ws(s):// URL',
  },
  gateway: HTTP,
  'gateway-rpc': {
    schemes: ['http', 'https', 'ws', 'wss'],
    forms: 'HOST:PORT, or an http(s):// or ws(s):// URL',
  },
  master: HTTP,
  'json-rpc': HTTP,
  'http-service': HTTP,
}

/**
 * Returns the options to use instead, if `text` has credentials although this option's addresses take none. Only
 * the URLs that are redacted in all output may have them.
 */
export function optionsForCredentials(
  { flag, address, secret }: OptionSpec,
  text: string,
): string | undefined {
  const isOfMember = address !== undefined && secret === undefined
  const options = CREDENTIAL_OPTIONS[flag] ?? (isOfMember ? '--secret-file' : undefined)
  return URL_CREDENTIALS.test(text) || BARE_CREDENTIALS.test(text) ? options : undefined
}

/** Returns true if a node's address without a scheme is the path of an IPC socket. */
export function isSocketPath(text: string): boolean {
  return !BARE_CREDENTIALS.test(text) && (SOCKET_FILE.test(text) || !LIKE_URL.test(text))
}

/**
 * Expands `HOST:PORT` to a URL, and for a node a path to `ipc:PATH`, as `geth attach` does.
 * Addresses that are not URLs are returned unchanged.
 *
 * @param invalid creates the error for a text that has none of the accepted forms
 */
export function normalizeAddress(kind: AddressKind, text: string, invalid: (forms: string) => Error): string {
  const accepted = URL_KINDS[kind]
  if (accepted === undefined) return text

  const url = toUrl(text, accepted.schemes)
  if (url === undefined) throw invalid(accepted.forms)
  return url
}

/** Converts an address to a URL with one of `schemes`. Returns undefined if it has none of the accepted forms. */
function toUrl(text: string, schemes: readonly string[]): string | undefined {
  const takesIpc = schemes.includes('ipc')
  const ipcPath = /^(?:ipc|unix):(?:\/\/)?(.*)$/i.exec(text)?.[1]
  if (ipcPath !== undefined) return takesIpc ? toIpc(ipcPath) : undefined

  const [, host, port, path = ''] = HOST_AND_PORT.exec(text) ?? []
  const scheme = SCHEME.exec(text)?.[1]?.toLowerCase()

  // Any other text is the path of an IPC socket. Reject what may be a URL, because paths are logged without redaction.
  if (port === undefined && scheme === undefined)
    return takesIpc && isSocketPath(text) ? toIpc(text) : undefined
  if (scheme !== undefined && !schemes.includes(scheme)) return undefined

  const [plainScheme, secureScheme] = schemes
  const defaultScheme = port === '443' ? secureScheme : plainScheme
  const url =
    scheme === undefined
      ? `${defaultScheme}://${host || '127.0.0.1'}:${port}${path}`
      : scheme + text.slice(scheme.length)
  return URL.canParse(url) ? url : undefined
}

/**
 * Converts a path to `ipc:PATH`, or returns undefined if it is empty. It expands a leading tilde, because a
 * shell does not do so in `ipc:~/…` or `--client=~/…`, and neither does the cluster file.
 */
function toIpc(path: string): string | undefined {
  return path === '' ? undefined : `ipc:${path.replace(/^~(?=\/|$)/, () => homedir())}`
}
