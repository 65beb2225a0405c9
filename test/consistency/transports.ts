/**
 * HTTP and WebSocket transports for the clients of a consistency test. They use the endpoints round-robin,
 * without sticky sessions or special headers.
 */
import { Agent, request } from 'node:http'
import { scaled } from '#test/support/wait.ts'

const RESPONSE_TIMEOUT_MS = scaled(40_000)

export interface ClientTransport {
  /**
   * Sends one request at a time. Resolves to undefined if the connection fails or no JSON arrives in time.
   */
  send(body: string): Promise<unknown>
  /** The HTTP status of the last request, if it had a response. */
  status?(): number | undefined
  close(): void
}

/** Creates a transport that sends each request to the next URL. */
export function overHttp(
  urls: readonly string[],
  first: number,
  connections: 'kept' | 'fresh' = 'kept',
): ClientTransport {
  const agent = new Agent({ keepAlive: connections === 'kept', timeout: RESPONSE_TIMEOUT_MS })
  const targets = urls.map((url) => new URL(url))
  const options = { agent, method: 'POST', headers: { 'content-type': 'application/json' } }
  let turn = first
  let status: number | undefined
  return {
    status: () => status,
    send: (body) =>
      new Promise((resolve) => {
        status = undefined
        const sent = request(targets[turn++ % targets.length] as URL, options, (response) => {
          let text = ''
          status = response.statusCode
          response.setEncoding('utf8').on('data', (part: string) => (text += part))
          response.on('close', () => resolve(parsed(text)))
        })
        sent
          .on('error', () => resolve(undefined))
          .on('timeout', () => sent.destroy())
          .end(body)
      }),
    close: () => agent.destroy(),
  }
}

/** Creates a transport that opens each connection to the next URL and subscribes to new heads. */
export function overWebSocket(
  urls: readonly string[],
  first: number,
  { subscribing, notified }: { subscribing(): void; notified(header: unknown): void },
): ClientTransport {
  let turn = first
  let socket: WebSocket | undefined
  let settle = (_answer?: unknown): void => {}
  const connect = (body: string): WebSocket => {
    const made = new WebSocket(urls[turn++ % urls.length] as string)
    made.onopen = () => {
      subscribing()
      made.send('{"jsonrpc":"2.0","id":"heads","method":"eth_subscribe","params":["newHeads"]}')
      made.send(body)
    }
    made.onmessage = ({ data }) => {
      const message = parsed(String(data)) as { id?: unknown; params?: { result: unknown } } | undefined
      if (socket !== made) return
      if (message?.params) notified(message.params.result)
      else if (message?.id !== 'heads') settle(message)
    }
    made.onclose = () => {
      if (socket === made) close()
    }
    return made
  }
  const close = (): void => {
    const old = socket
    socket = undefined
    old?.close()
    settle()
  }
  return {
    close,
    send(body) {
      const timer = setTimeout(close, RESPONSE_TIMEOUT_MS)
      if (socket === undefined) socket = connect(body)
      else socket.send(body)
      return new Promise((resolve) => (settle = resolve)).finally(() => clearTimeout(timer))
    },
  }
}

function parsed(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch {
    return undefined // an error page from the load balancer, or a truncated body
  }
}
