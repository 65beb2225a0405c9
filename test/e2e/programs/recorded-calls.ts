/** Records the calls that a program sends to its endpoint, and reads those of a recording. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import { post } from '#test/support/json-rpc.ts'

export interface RecordedCall {
  readonly method: string
  /** The first parameter, if it is a string. */
  readonly first: string | undefined
  /** Whether its response has an error. Only known for a program's calls. */
  readonly hasFailed?: boolean
}

/** Runs `work` with the URL of a proxy that passes each body on unchanged. */
export async function recordCalls<T>(
  url: string,
  work: (url: string) => Promise<T>,
): Promise<{ readonly output: T; readonly calls: readonly RecordedCall[] }> {
  const calls: RecordedCall[] = []
  const server = createServer((request, response) => {
    const relay = async (): Promise<void> => {
      const body = await text(request)
      const answer = await post(url, body)
      const json = await answer.text()
      const failed = new Set([JSON.parse(json)].flat().flatMap(({ id, error }) => (error ? [id] : [])))
      for (const { id, method, params } of [JSON.parse(body)].flat()) {
        const first = typeof params?.[0] === 'string' ? params[0] : undefined
        calls.push({ method, first, hasFailed: failed.has(id) })
      }
      response.writeHead(answer.status, { 'content-type': 'application/json' }).end(json)
    }
    relay().catch(() => response.destroy())
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  try {
    return { output: await work(`http://127.0.0.1:${(server.address() as AddressInfo).port}`), calls }
  } finally {
    server.close().closeAllConnections()
  }
}

/** Lists the calls in what a master has written to the node's socket. */
export function callsIn(written: string): RecordedCall[] {
  const found = written.matchAll(/"method":"(\w+)"(?:,"params":\["(\w+)")?/g)
  return [...found].map(([, method = '', first]) => ({ method, first }))
}

/** Describes calls as their number by method. */
export function summaryOf(calls: readonly RecordedCall[]): string {
  const groups = [...Map.groupBy(calls, ({ method }) => method)]
  return groups.map(([method, { length }]) => `${length} ${method}`).join(', ') || 'none'
}
