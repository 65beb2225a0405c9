/**
 * Renders response heads. Responses for the same block repeat the same fields, so the last rendered lines are
 * cached. Only newly rendered lines are checked for response splitting (RFC 9110 §5.5).
 */
const PHRASES: Readonly<Record<number, string>> = {
  101: 'Switching Protocols',
  200: 'OK',
  204: 'No Content',
  400: 'Bad Request',
  401: 'Unauthorized',
  403: 'Forbidden',
  404: 'Not Found',
  405: 'Method Not Allowed',
  408: 'Request Timeout',
  413: 'Content Too Large',
  415: 'Unsupported Media Type',
  417: 'Expectation Failed',
  426: 'Upgrade Required',
  429: 'Too Many Requests',
  431: 'Request Header Fields Too Large',
  500: 'Internal Server Error',
  501: 'Not Implemented',
  503: 'Service Unavailable',
  505: 'HTTP Version Not Supported',
}

export function phraseOf(status: number): string {
  return PHRASES[status] ?? 'Unknown'
}

export interface ResponseHeadFields {
  readonly status: number
  readonly headers: Readonly<Record<string, string>>
  /** Undefined if closing the connection ends the body. */
  readonly bodyBytes: number | 'chunked' | undefined
  /** The `connection` header. Undefined if HTTP/1.1 keeps the connection open by default. */
  readonly connection: 'close' | 'keep-alive' | 'upgrade' | undefined
  /**
   * Unix time for the `date` header, which RFC 9110 §6.6.1 requires of a server with a clock. It is rendered
   * once a second.
   */
  readonly dateSeconds: number
}

export type ResponseHeadWriter = (head: ResponseHeadFields) => string

/** Creates a head renderer, which throws if a header's name or value is invalid. */
export function createResponseHeadWriter(): ResponseHeadWriter {
  let lines = ''
  let lastHeaders: Readonly<Record<string, string>> | undefined
  let names: string[] = []
  let values: string[] = []
  let dateSeconds = -1
  let dateLine = ''

  const sameAsLast = (headers: Readonly<Record<string, string>>): boolean => {
    if (headers === lastHeaders) return true
    let i = 0
    for (const name in headers) {
      if (names[i] !== name || values[i] !== headers[name]) return false
      i++
    }
    return i === names.length
  }

  return (head) => {
    const { status, headers, bodyBytes, connection } = head
    if (!sameAsLast(headers)) {
      lines = linesOf(headers, { names, values })
      names = Object.keys(headers)
      values = Object.values(headers)
    }
    lastHeaders = headers
    if (head.dateSeconds !== dateSeconds) {
      dateSeconds = head.dateSeconds
      dateLine = `date: ${new Date(dateSeconds * 1_000).toUTCString()}\r\n`
    }
    const statusLine = status === 200 ? 'HTTP/1.1 200 OK\r\n' : `HTTP/1.1 ${status} ${phraseOf(status)}\r\n`
    const connectionLine = connection === undefined ? '' : `connection: ${connection}\r\n`
    const lengthLine = status === 101 || status === 204 || status === 304 ? '' : lengthLineOf(bodyBytes)
    return `${statusLine}${lines}${dateLine}${connectionLine}${lengthLine}\r\n`
  }
}

function lengthLineOf(bodyBytes: ResponseHeadFields['bodyBytes']): string {
  if (bodyBytes === undefined) return ''
  return bodyBytes === 'chunked' ? 'transfer-encoding: chunked\r\n' : `content-length: ${bodyBytes}\r\n`
}

/**
 * Renders and validates header lines.
 *
 * @param checked the previous fields, which need no second check. Often only a request ID differs.
 */
function linesOf(
  headers: Readonly<Record<string, string>>,
  checked: Record<'names' | 'values', readonly string[]>,
): string {
  const lines: string[] = []
  let i = 0
  for (const name in headers) {
    const value = headers[name] as string
    const isChecked = checked.names[i] === name && checked.values[i] === value
    i++
    if (
      !isChecked &&
      (!/^[!#$%&'*+\-.^_`|~0-9A-Za-z]+$/.test(name) || !/^[\t\x20-\x7e\x80-\xff]*$/.test(value))
    )
      throw new TypeError(`invalid response header ${JSON.stringify(name)}: ${JSON.stringify(value)}`)
    lines.push(`${name}: ${value}\r\n`)
  }
  return lines.join('') // a string built with += stays a rope, which every write would traverse
}
