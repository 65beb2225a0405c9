/**
 * The limit on concurrent streams. node:http2 counts a stream that was reset until the next iteration of the event
 * loop, so it would reject the next requests of a caller that keeps to the limit (`ENHANCE_YOUR_CALM`). It has
 * one setting for what it enforces and what it announces. The session therefore gets a higher limit, and the real
 * one is written into its first SETTINGS frame.
 */

/** The streams that may be reset in one iteration: a connection's share of frames, plus one slice of input. */
export const RESET_STREAMS_MAX = 750

const FRAME_HEADER_BYTES = 9
const SETTING_BYTES = 6
const MAX_CONCURRENT_STREAMS = 0x03

/** Returns a copy of a session's first bytes, in which its SETTINGS frame (RFC 9113 §6.5) announces this limit. */
export function withStreamLimit(parts: readonly Uint8Array[], streamsMax: number): Buffer {
  const bytes = Buffer.concat(parts)
  const end = FRAME_HEADER_BYTES + bytes.readUIntBE(0, 3)
  for (let at = FRAME_HEADER_BYTES; at < end; at += SETTING_BYTES)
    if (bytes.readUInt16BE(at) === MAX_CONCURRENT_STREAMS) bytes.writeUInt32BE(streamsMax, at + 2)
  return bytes
}
