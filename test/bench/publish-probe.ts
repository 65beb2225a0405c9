/** Polls a server's block number over one keep-alive connection, but only while a new block is expected. */
import { Agent, request } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'

const BODY = JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'eth_blockNumber', params: [] })
/** The polling interval, which is also the precision of the measurement. */
const POLL_INTERVAL_MS = 1
const TIMEOUT_MS = 10_000

export interface HeadProbe {
  /** Resolves with the time at which the server first reported this block number. */
  reached(number: number): Promise<number>
  close(): void
}

export function openHeadProbe(url: string): HeadProbe {
  const agent = new Agent({ keepAlive: true, maxSockets: 1 })
  const poll = (): Promise<number> => {
    const { promise, resolve, reject } = Promise.withResolvers<number>()
    const headers = { 'content-type': 'application/json', 'content-length': BODY.length }
    const sent = request(url, { agent, method: 'POST', headers }, (response) => {
      let text = ''
      response.on('data', (chunk: Buffer) => (text += chunk.toString()))
      response.on('end', () => resolve(Number((JSON.parse(text) as { result?: string }).result ?? -1)))
    })
    sent.on('error', reject)
    sent.end(BODY)
    return promise
  }
  return {
    async reached(number) {
      for (const end = performance.now() + TIMEOUT_MS; performance.now() < end; await sleep(POLL_INTERVAL_MS))
        if ((await poll()) >= number) return performance.now()
      throw new Error(`${url} did not serve block ${number} in ${TIMEOUT_MS} ms`)
    },
    close: () => agent.destroy(),
  }
}
