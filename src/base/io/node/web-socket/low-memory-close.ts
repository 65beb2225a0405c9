/**
 * Closes a WebSocket whose memory has been freed, and tells its caller why. The caller may be blocked in a write,
 * and would never get to read the reason, so its input is discarded until it has accepted the close frame.
 */
import type { SocketOwner, UpgradedSocket } from '#base/io/net/upgraded-socket.ts'
import { type ByteParts, utf8 } from '#base/lib/bytes.ts'
import { webSocketLimits } from './limits.ts'

/** The first byte of a close frame. */
export const CLOSE_FRAME = 0x88
const POLICY_VIOLATION = 1008
const REASON = utf8(
  "out of memory for this connection's messages: read sooner, send less, or raise --max-memory",
)
const FRAME = Uint8Array.of(
  CLOSE_FRAME,
  2 + REASON.length,
  POLICY_VIOLATION >> 8,
  POLICY_VIOLATION & 0xff,
  ...REASON,
)

/**
 * Sends the close frame, and returns the socket's last owner, which retains nothing else.
 *
 * @param unwritten the rest of a frame that is partly written
 */
export function closeForMemory(socket: UpgradedSocket, unwritten: ByteParts): SocketOwner {
  const timer = setTimeout(() => socket.cut(), webSocketLimits.webSocketIdleTimeoutMs.value).unref()
  socket.resume()
  if (socket.write([...unwritten, FRAME])) socket.end()

  return {
    onBytes() {},
    onWritable: () => socket.end(),
    onDraining: () => socket.end(),
    onClosed: () => clearTimeout(timer),
  }
}
