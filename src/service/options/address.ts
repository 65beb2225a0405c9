/** Normalizes the value of an address option, so that all commands accept the same short forms. */
import { homedir } from 'node:os'
import type { AddressKind } from '#base/lib/options.ts'

const HOST_AND_PORT = /^(\[[\da-f:.]+\]|[\w.-]*):(\d+)(\/.*)?$/i
const SCHEME = /^([a-z][a-z\d+.-]*):\/\//i

const HTTP = { schemes: ['http', 'https'], forms: 'HOST:PORT or an http(s):// URL' }

/** The kinds of address that are URLs. The first two schemes are the defaults without and with TLS. */
const URL_KINDS: { readonly [Kind in AddressKind]?: typeof HTTP } = {
  client: {
    schemes: ['http', 'https', 'ws', 'wss', 'ipc'],
    forms: 'the path of an IPC socket, HOST:PORT, or an http(s):// or ws(s):// URL',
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

  // Any other text is the path of an IPC socket. Reject USER:PASSWORD@HOST, because paths are logged without redaction.
  if (port === undefined && scheme === undefined) {
    const hasCredentials = /^[^/]*:[^/]*@/.test(text)
    return takesIpc && !hasCredentials ? toIpc(text) : undefined
  }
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
