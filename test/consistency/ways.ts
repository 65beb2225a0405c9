/** How a client of the history reaches the endpoints: in turn, without stickiness, and with no special header. */
import { Agent, request } from 'node:http'
import { scaled } from '#test/support/wait.ts'

const ANSWER_MS_MAX = scaled(40_000)

export interface Way {
  /** One at a time. Undefined if the connection fails, or no JSON comes in time. */
  send(body: string): Promise<unknown>
  close(): void
}

/** Each request goes to the next URL. */
export function overHttp(urls: readonly string[], first: number): Way {
  const agent = new Agent({ keepAlive: true, timeout: ANSWER_MS_MAX })
  const targets = urls.map((url) => new URL(url))
  const options = { agent, method: 'POST', headers: { 'content-type': 'application/json' } }
  let turn = first
  return {
    send: (body) =>
      new Promise((resolve) => {
        const sent = request(targets[turn++ % targets.length] as URL, options, (response) => {
          let text = ''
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

/** Each connection goes to the next URL, and subscribes to new heads. */
export function overWebSocket(
  urls: readonly string[],
  first: number,
  { subscribing, notified }: { subscribing(): void; notified(header: unknown): void },
): Way {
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
    made.onclose = () => socket === made && close()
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
      const timer = setTimeout(close, ANSWER_MS_MAX)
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
    return undefined // a page of the balancer, or a body that broke off
  }
}
