/** The response to bytes that node:http has not accepted as a request, after which the connection is closed. */

// Avoid an `import` of node:http, which would load all of `fetch` in every thread that has a connection.
const { STATUS_CODES } = process.getBuiltinModule('node:http')

/** Renders a response in HTTP/1.1. Nothing is escaped, so no argument may come from the caller's request. */
export function lastResponse(
  status: number,
  headers: Readonly<Record<string, string>>,
  body: string,
): string {
  const fields = { ...headers, connection: 'close', 'content-length': Buffer.byteLength(body) }
  const lines = Object.entries(fields).map(([name, value]) => `${name}: ${value}\r\n`)
  return `HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\n${lines.join('')}\r\n${body}`
}
