/**
 * A stand-in for a cluster, to validate the differential test itself. It proxies a node and adds
 * a cluster's response headers. It repeats each request until the node's head is the same before and after.
 */
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { socketRequest, socketResult } from '#test/support/socket-rpc.ts'

const TRIES = 20

interface Head {
  readonly hash: string
  readonly number: string
}

export interface StandIn {
  readonly url: string
  stop(): void
}

/**
 * Starts the stand-in server.
 *
 * @param socket path of the node's geth.ipc
 * @param change may corrupt responses, so that a test can check that differences are detected
 */
export async function startStandIn(
  socket: string,
  change: (response: string, request: string) => string = (response) => response,
): Promise<StandIn> {
  const head = async (): Promise<Head> =>
    (await socketResult(socket, 'eth_getBlockByNumber', ['latest', false])) as Head
  const responded = async (request: string): Promise<readonly [string, Head]> => {
    for (let tries = 1; ; tries++) {
      const before = await head()
      const response = await socketRequest(socket, request)
      if ((await head()).hash === before.hash || tries === TRIES) return [response, before]
    }
  }
  const server = createServer((request, response) => {
    let body = ''
    request.setEncoding('utf8')
    request.on('data', (text: string) => (body += text))
    request.on('end', () => {
      responded(body).then(
        ([reply, { hash, number }]) => {
          response.setHeader('x-block-hash', hash)
          response.setHeader('x-block-number', String(Number(number)))
          response.end(change(reply, body))
        },
        (error: unknown) => response.destroy(error as Error),
      )
    })
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    stop() {
      server.close()
      server.closeAllConnections()
    },
  }
}
