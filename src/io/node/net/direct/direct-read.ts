/**
 * Reads an accepted socket into one array that all sockets of the thread share. Node's stream allocates 64 KiB and
 * schedules a tick for each read, which is a tenth of the cost of a small request. Node avoids both with the option
 * `onread`, but offers it only to sockets that connect. So this file sets the two fields behind that option. With TLS,
 * and with a Node that lacks the fields, the bytes come through the stream.
 */
import { Socket } from 'node:net'

const shared = Buffer.allocUnsafeSlow(64 * 1024)
const fields = Object.getOwnPropertySymbols(new Socket())
const BUFFER = fields.find(({ description }) => description === 'kBuffer')
const CALLBACK = fields.find(({ description }) => description === 'kBufferCb')

interface Internals extends Record<symbol, unknown> {
  readonly _handle?: { useUserBuffer?: (buffer: Buffer) => void } | null
}

/**
 * Call it before the socket has read anything. Pausing, `end` and errors work as before.
 * @param take gets the first `length` bytes of an array that the next read overwrites
 * @returns false if the socket emits `data` instead
 */
export function readDirectly(socket: Socket, take: (length: number, lent: Buffer) => void): boolean {
  const internals = socket as unknown as Internals
  if (!BUFFER || !CALLBACK || 'encrypted' in socket || !internals._handle?.useUserBuffer) return false
  internals[BUFFER] = shared
  internals[CALLBACK] = take
  internals._handle.useUserBuffer(shared)
  return true
}
