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

/**
 * Redacts a word of a command line, or each item of a list, as far as it may be a URL. It may also lack its
 * scheme, or have a password with unescaped characters.
 */
export function redactArgument(text: string): string {
  const withoutUsers = text.replace(
    /^([a-z][a-z\d+.-]*:\/\/)?(?!unix:|ipc:)[^/]*:(?!\/\/).*@/i,
    `$1${REDACTED}@`,
  )
  const hostAndRest = /^((?:[^/]*@)?(?:localhost|\w[\w-]*(?:\.[\w-]+)+|[\w-]+(?=:))(?::\d+)?)[/?].+/
  return withoutUsers
    .split(',')
    .map((item) => redactUrl(item).replace(hostAndRest, `$1/${REDACTED}`))
    .join()
}

/** Builds the URL of a listener. An IPv6 address is enclosed in brackets (RFC 3986 §3.2.2). */
export function urlOf(
  { host, port }: { readonly host: string; readonly port: number },
  scheme: 'http' | 'https' = 'http',
): string {
  return `${scheme}://${host.includes(':') ? `[${host}]` : host}:${port}`
}
