/** Draws busy callers. A caller makes several *visits*, each on a new connection. */
import type { Prng } from '#base/lib/prng.ts'

/** Returns its input, cut or padded to the number of bytes in the input's first word. */
export const ECHO = {
  address: '0x000000000000000000000000000000000000ec40',
  code: '0x365f5f375f355ff3',
} as const

export const TRANSPORTS = ['HTTP/1.1', 'HTTP/2', 'WebSocket'] as const
export type Transport = (typeof TRANSPORTS)[number]

export interface Call {
  readonly jsonrpc: '2.0'
  readonly id: number
  readonly method: string
  readonly params: readonly unknown[]
}

export interface Request {
  readonly body: Call | readonly Call[]
  /** If true, its HTTP/2 stream is reset right after it is sent. */
  readonly isCancelled: boolean
}

/** The requests of one connection, which are all sent without waiting for a response. */
export interface Visit {
  readonly requests: readonly Request[]
  /** How long the caller reads nothing. On a WebSocket, this time begins once it has written everything. */
  readonly pauseMs: number
  /** If true, the caller drops the connection at its first response. */
  readonly isAbandoned: boolean
}

export interface Caller {
  readonly transport: Transport
  readonly visits: readonly Visit[]
}

/**
 * The kinds of load, each with the range of its number of requests, and a function that draws the calls of one.
 * The ranges exceed a caller's slots, a WebSocket's backlog, or the system's buffers.
 */
const LOADS: readonly { readonly count: [number, number]; draw(id: number, prng: Prng): Request['body'] }[] =
  [
    { count: [600, 1_200], draw: (id, prng) => lightCall(id, prng) },
    {
      count: [100, 300],
      draw: (id, prng) => echoCall(id, prng.between(64, 20_000), prng.between(64, 20_000)),
    },
    { count: [4, 12], draw: (id, prng) => echoCall(id, 64, prng.between(100_000, 800_000)) },
    { count: [4, 12], draw: (id, prng) => echoCall(id, prng.between(100_000, 500_000), 64) },
    {
      count: [5, 20],
      draw: (id, prng) =>
        Array.from({ length: prng.between(1, 60) }, (_, i) =>
          prng.chance(0.5) ? lightCall(id + i, prng) : echoCall(id + i, 64, prng.between(64, 5_000)),
        ),
    },
  ]
/** The distance between the ids of two requests, which leaves room for the calls of a batch. */
const ID_STEP = 100

/** Draws one caller for each transport and kind of load. It abandons some visits, and completes its last one. */
export function drawCallers(prng: Prng): Caller[] {
  return TRANSPORTS.flatMap((transport) =>
    LOADS.map(({ count, draw }) => {
      const drawVisit = (isAbandoned: boolean): Visit => {
        const cancelChance = transport === 'HTTP/2' ? prng.pick([0.1, 0.5, 0.9]) : 0
        const requests = Array.from({ length: prng.between(...count) }, (_, i) => ({
          body: draw(i * ID_STEP, prng),
          isCancelled: i > 0 && prng.chance(cancelChance),
        }))
        return { requests, pauseMs: prng.pick([0, 50, 500]), isAbandoned }
      }
      return { transport, visits: [drawVisit(prng.chance(0.7)), drawVisit(false)] }
    }),
  )
}

/** Builds a call whose input and result have these sizes in bytes, and both contain its id. */
export function echoCall(id: number, inputBytes: number, resultBytes: number): Call {
  const word = (value: number): string => value.toString(16).padStart(64, '0')
  const data = `0x${(word(resultBytes) + word(id)).padEnd(2 * inputBytes, 'a')}`
  return { jsonrpc: '2.0', id, method: 'eth_call', params: [{ to: ECHO.address, data }, 'latest'] }
}

function lightCall(id: number, prng: Prng): Call {
  const [method, ...params] = prng.pick<[string, ...unknown[]]>([
    ['eth_blockNumber'],
    ['eth_getCode', ECHO.address, 'latest'],
    ['eth_getBlockByNumber', 'latest', false],
    ['eth_getLogs', { address: ECHO.address }],
  ])
  return { jsonrpc: '2.0', id, method, params }
}
