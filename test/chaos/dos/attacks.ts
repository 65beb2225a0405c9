/**
 * The attacks of the `dos` table, aimed at a local test gateway on loopback. Each uses a fixed
 * number of connections or a fixed rate of new ones, and sends as fast as the gateway reads.
 */
import { randomBytes } from 'node:crypto'
import { connect, type Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { gzipSync } from 'node:zlib'
import { clientFrame, OPCODE } from '#test/chaos/web-socket-frames.ts'

/** A valid API key with a low rate limit. */
export const FREE_KEY = 'the-key-of-the-free-plan'
export const CONNECTIONS_PER_SECOND = 2_000
export const CALL = `{"jsonrpc":"2.0","id":1,"method":"eth_getBalance","params":["0x${'11'.repeat(20)}","latest"]}`
const ADDRESSES = 16
const CHUNK_BYTES = 32_768

export function postHead(key: string, bodyBytes: number, more = ''): string {
  return `POST /${key} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n${more}Content-Length: ${bodyBytes}\r\n\r\n`
}

export class Attacker {
  /** Counts of connections, and of the first response on each by HTTP status. */
  readonly counts: Record<string, number> = {}
  readonly #port: number
  readonly #open = new Set<Socket>()
  #opened = 0
  #isOver = false

  constructor(port: number) {
    this.#port = port
  }

  /** Opens connections at this rate while fewer than `openMax` are open, until the attack is stopped. */
  async open(
    { perSecond, openMax = Infinity }: { perSecond: number; openMax?: number },
    use: (socket: Socket) => void,
  ) {
    for (let due = 0, lastMs = performance.now(); !this.#isOver; await sleep(1)) {
      due += ((performance.now() - lastMs) * perSecond) / 1_000
      lastMs = performance.now()
      for (; due >= 1; due--) if (this.#open.size < openMax) this.#connect(use)
    }
  }

  stop(): void {
    this.#isOver = true
    for (const socket of this.#open) socket.destroy()
  }

  #connect(use: (socket: Socket) => void): void {
    const localAddress = `127.0.1.${1 + (this.#opened++ % ADDRESSES)}`
    const socket = connect({ host: '127.0.0.1', port: this.#port, localAddress }, () => use(socket))
    this.#count('connections')
    this.#open.add(socket)
    socket.once('data', (bytes: Buffer) => this.#count(bytes.toString('latin1', 9, 12)))
    socket
      .on('error', () => {})
      .on('close', () => this.#open.delete(socket))
      .resume()
  }

  #count(name: string): void {
    this.counts[name] = (this.counts[name] ?? 0) + 1
  }
}

/**
 * The attacks by name. `expectedStatus` is the HTTP status that proves that an attack reached the gateway.
 */
export const ATTACKS: Record<
  string,
  { readonly expectedStatus?: string; run(attacker: Attacker): Promise<void> }
> = {
  'slow-loris': {
    run: (attacker) =>
      attacker.open({ perSecond: 1_000, openMax: 2_000 }, (socket) => {
        socket.write('POST / HTTP/1.1\r\nHost: localhost\r\nX-Slow: ')
        const drip = setInterval(() => socket.write('x'), 1_000)
        socket.on('close', () => clearInterval(drip))
      }),
  },
  'giant-heads': {
    expectedStatus: '431',
    run(attacker) {
      const head = Buffer.from(
        `POST / HTTP/1.1\r\nHost: localhost\r\nX-Giant: ${'x'.repeat(2 * 1024 * 1024)}`,
      )
      return attacker.open({ perSecond: 100, openMax: 256 }, (socket) => send(socket, head))
    },
  },
  'compressed-bombs': {
    expectedStatus: '429',
    run(attacker) {
      const body = Buffer.concat(Array(256).fill(gzipSync(Buffer.alloc(1024 * 1024, ' '))))
      const bomb = Buffer.concat([
        Buffer.from(postHead(FREE_KEY, body.length, 'Content-Encoding: gzip\r\n')),
        body,
      ])
      return attacker.open({ perSecond: 100, openMax: 256 }, (socket) => send(socket, bomb))
    },
  },
  'websocket-floods': {
    expectedStatus: '101',
    run(attacker) {
      const frames = [clientFrame(OPCODE.text, Buffer.from(CALL)), clientFrame(OPCODE.ping, Buffer.alloc(0))]
      const floods = frames.map((frame) => Buffer.concat(Array(4_000).fill(frame)))
      let opened = 0
      return attacker.open({ perSecond: 1_000, openMax: 16 }, (socket) => {
        socket.write(
          `GET /${FREE_KEY} HTTP/1.1\r\nHost: localhost\r\nConnection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: ${'A'.repeat(22)}==\r\n\r\n`,
        )
        // Delayed, because the first flood would use up the rate-limit units that the other connections need.
        setTimeout(() => flood(socket, floods[opened++ % floods.length] as Buffer), 200)
      })
    },
  },
  'key-guessing': {
    expectedStatus: '401',
    run: (attacker) =>
      attacker.open({ perSecond: 500, openMax: 256 }, (socket) => {
        const guess = () => socket.write(postHead(randomBytes(24).toString('hex'), CALL.length) + CALL)
        socket.on('data', guess)
        guess()
      }),
  },
  connections: { run: (attacker) => attacker.open({ perSecond: CONNECTIONS_PER_SECOND }, () => {}) },
}

function flood(socket: Socket, bytes: Buffer): void {
  send(socket, bytes, () => flood(socket, bytes))
}

/**
 * Writes in chunks: some kernels do not preempt a write whatever its priority, and writing a megabyte takes
 * milliseconds.
 */
function send(socket: Socket, bytes: Buffer, done = (): void => {}): void {
  if (bytes.length === 0) return done()
  const rest = bytes.subarray(CHUNK_BYTES)
  socket.write(bytes.subarray(0, CHUNK_BYTES), (error) => error || setImmediate(send, socket, rest, done))
}
