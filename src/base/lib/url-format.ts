/** Formats URLs for logs and messages. */

export const REDACTED = '••••'

/**
 * Redacts everything but the scheme, host and port of a URL. The other parts may contain API keys or
 * passwords.
 */
export function redactUrl(url: string): string {
  const found = /^([a-z][a-z0-9+.-]*:\/\/)(?:[^/?#]*@)?([^/?#]*)(.*)$/i.exec(url)
  if (found === null) return url

  const [, scheme, host, rest = ''] = found
  const authority = url.slice(scheme?.length).split(/[/?#]/)[0]
  const credentials = authority?.includes('@') ? `${REDACTED}@` : ''
  const path = rest === '' || rest === '/' ? rest : `/${REDACTED}`
  return `${scheme}${credentials}${host}${path}`
}

/** Builds the URL of a listener. An IPv6 address is enclosed in brackets (RFC 3986 §3.2.2). */
export function urlOf(
  { host, port }: { readonly host: string; readonly port: number },
  scheme: 'http' | 'https' = 'http',
): string {
  return `${scheme}://${host.includes(':') ? `[${host}]` : host}:${port}`
}
