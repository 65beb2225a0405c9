/** A JSON-RPC client for the IPC socket of a node (`geth.ipc`). Each response ends with a newline. */
import { connect } from 'node:net'

/** Sends one request or batch on a new connection, and returns the response text. */
export function socketRequest(path: string, text: string): Promise<string> {
  const { promise, resolve, reject } = Promise.withResolvers<string>()
  const socket = connect(path, () => socket.write(text))
  const parts: string[] = []
  socket.setEncoding('utf8')
  socket.on('data', (part: string) => {
    parts.push(part)
    if (!part.endsWith('\n')) return
    resolve(parts.join(''))
    socket.destroy()
  })
  socket.on('error', reject)
  socket.on('close', () => reject(new Error(`${path} closed the connection`)))
  return promise
}

/**
 * Sends one call and returns its result.
 *
 * @throws if the response is an error
 */
export async function socketResult(
  path: string,
  method: string,
  params: readonly unknown[] = [],
): Promise<unknown> {
  const text = await socketRequest(path, JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }))
  const { result, error } = JSON.parse(text) as { result?: unknown; error?: { message: string } }
  if (error !== undefined) throw new Error(`${method}: ${error.message}`)
  return result
}
