/**
 * Load generator that overloads a server: many callers, each with its own source address, request large
 * responses without pause.
 */
import { connect } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'

export interface FloodCounts {
  offered: number
  answered: number
  /** Responses with the error -32002. */
  timedOut: number
  /** The source addresses that got a result. */
  readonly served: Set<string>
  /** Refused or broken connections. */
  lost: number
  readonly wrong: string[]
}

export interface Flood {
  readonly counts: FloodCounts
  stop(): Promise<void>
}

/** Delay before a caller reconnects. */
const RETRY_MS = 5
const HEAD_END = '\r\n\r\n'
const REJECTION_LENGTH_MAX = 500

/**
 * Starts the flood.
 *
 * @param options.body the body of every request
 */
export function startFlood(options: {
  readonly port: number
  readonly body: string
  readonly clients: number
  readonly connectionsEach: number
}): Flood {
  const counts: FloodCounts = { offered: 0, answered: 0, timedOut: 0, served: new Set(), lost: 0, wrong: [] }
  const state = { running: true }
  const { body } = options
  const bytes = `POST / HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: ${body.length}\r\n\r\n${body}`
  const tasks = Array.from({ length: options.clients * options.connectionsEach }, (_, i) =>
    requestLoop(options.port, `127.0.1.${1 + (i % options.clients)}`, bytes, counts, state),
  )
  return {
    counts,
    async stop() {
      state.running = false
      await Promise.all(tasks)
    },
  }
}

async function requestLoop(
  port: number,
  localAddress: string,
  bytes: string,
  counts: FloodCounts,
  state: { running: boolean },
): Promise<void> {
  while (state.running) {
    const socket = connect({ port, host: '127.0.0.1', localAddress })
    const ended = Promise.withResolvers<void>()
    socket.on('error', () => {})
    socket.on('close', () => ended.resolve())
    socket.on('connect', () => request())
    let head = ''
    let bodyLeft = -1
    const request = (): void => {
      head = ''
      bodyLeft = -1
      counts.offered++
      socket.write(bytes)
    }
    const done = (): void => {
      const status = head.slice(9, 12)
      if (status === '200' && head.includes('"result"')) {
        counts.answered++
        counts.served.add(localAddress)
      } else if (status === '200' && head.includes('"code":-32002')) counts.timedOut++
      else counts.wrong.push(head.slice(0, REJECTION_LENGTH_MAX))
      if (!state.running) socket.destroy()
      else setTimeout(() => (state.running ? request() : socket.destroy()), 0)
    }
    socket.on('data', (part: Buffer) => {
      if (bodyLeft < 0) {
        head += part.toString('latin1')
        const end = head.indexOf(HEAD_END)
        if (end < 0) return
        const length = Number(/content-length: *(\d+)/i.exec(head)?.[1] ?? 0)
        bodyLeft = length - (head.length - end - HEAD_END.length)
        head = head.slice(0, end + REJECTION_LENGTH_MAX)
      } else {
        bodyLeft -= part.length
        if (head.endsWith(HEAD_END)) head += part.toString('latin1', 0, REJECTION_LENGTH_MAX)
      }
      if (bodyLeft <= 0) done()
    })
    const watch = setInterval(() => {
      if (!state.running) socket.destroy()
    }, 100)
    await ended.promise
    clearInterval(watch)
    if (!state.running) return
    counts.lost++
    await sleep(RETRY_MS)
  }
}
