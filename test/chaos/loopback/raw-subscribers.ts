/**
 * Thousands of WebSocket subscribers in one thread. They share the machine with the gateway, so they do as
 * little as possible while it sends: they only record bytes and timestamps, and parse the frames afterwards.
 */
import { connect, type Socket } from 'node:net'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { clientFrame, frameReader, OPCODE } from '#test/chaos/web-socket-frames.ts'

export interface Client {
  readonly socket: Socket
  /** The ids of its subscriptions. */
  readonly ids: readonly string[]
  /** Notifications, with the `performance.now()` at which their last byte was read. */
  readonly inbox: { readonly text: string; readonly atMs: number }[]
}

const UPGRADE = `GET / HTTP/1.1\r\nHost: localhost\r\nConnection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: ${'A'.repeat(22)}==\r\n\r\n`
const RECORDING_BYTES = 64 * 1024 * 1024
const SLEEP_MS = 1

type Reader = (bytes: Buffer, atMs: number) => void

export class RawSubscribers {
  readonly #buffer = Buffer.alloc(65_536)
  readonly #recording = Buffer.alloc(RECORDING_BYTES, 1)
  readonly #reads: { readonly reader: Reader; readonly end: number; readonly atMs: number }[] = []
  #isRecording = false

  /**
   * Connects and subscribes.
   *
   * @param subscriptions the parameters of each `eth_subscribe`
   * @throws if a subscription is rejected
   */
  async join(url: string, subscriptions: readonly unknown[]): Promise<Client> {
    const calls = subscriptions.map((params, id) => ({ jsonrpc: '2.0', id, method: 'eth_subscribe', params }))
    const inbox: Client['inbox'] = []
    const responded = Promise.withResolvers<void>()
    let message = { text: '', atMs: 0 }
    const frames = frameReader({
      piece: (bytes) => (message.text += bytes.toString('latin1')) !== '',
      end() {
        inbox.push(message)
        message = { ...message, text: '' }
        responded.resolve()
      },
      control: (opcode, payload) => opcode === OPCODE.ping && socket.write(clientFrame(OPCODE.pong, payload)),
      malformed: (what) => socket.destroy(new Error(what)),
    })
    const reader: Reader = (bytes, atMs) => {
      const isUpgraded = message.atMs > 0
      message.atMs = atMs
      if (isUpgraded) frames(bytes)
      else socket.write(clientFrame(OPCODE.text, Buffer.from(JSON.stringify(calls))))
    }
    const onread = { buffer: this.#buffer, callback: (length: number) => this.#keep(reader, length) }
    const socket = connect({ host: '127.0.0.1', port: Number(new URL(url).port), onread })
    socket
      .on('error', responded.reject)
      .on('end', () => responded.reject(new Error(`${url} closed a WebSocket`)))
    socket.write(UPGRADE)
    await responded.promise
    const response = inbox.shift()?.text ?? ''
    if (!response.includes('"error"'))
      return { socket, inbox, ids: JSON.parse(response).map(({ result }: { result: string }) => result) }
    socket.destroy()
    throw new Error(`a subscription was rejected: ${response}`)
  }

  /**
   * Records until `durationMs` after `cause` resolves. The thread sleeps briefly instead of blocking on its
   * sockets: on loopback the sender would pay for each wake-up, which it does not for a remote subscriber.
   */
  async record(cause: Promise<void>, durationMs: number): Promise<void> {
    this.#isRecording = true
    await cause
    const cell = new Int32Array(new SharedArrayBuffer(4))
    for (const endMs = performance.now() + durationMs; performance.now() < endMs; await nextTurn())
      Atomics.wait(cell, 0, 0, SLEEP_MS)
    this.#isRecording = false
    this.#replay()
  }

  #keep(reader: Reader, length: number): true {
    const from = this.#reads.at(-1)?.end ?? 0
    const end = from + this.#buffer.copy(this.#recording, from, 0, length)
    this.#reads.push({ reader, end, atMs: performance.now() })
    if (!this.#isRecording || end + this.#buffer.length > RECORDING_BYTES) this.#replay()
    return true
  }

  #replay(): void {
    let from = 0
    for (const { reader, end, atMs } of this.#reads.splice(0)) {
      reader(this.#recording.subarray(from, end), atMs)
      from = end
    }
  }
}
