/**
 * Measures the CPU time of one subscription notification. Each server processes a block without subscribers,
 * and then an equivalent block while WebSockets subscribe to heads and logs. The difference is divided by the
 * number of notifications.
 */
import { once } from 'node:events'
import { WebSocket } from 'ws'
import { waitFor } from '#test/support/wait.ts'
import { cpuSeconds } from './pinned-process.ts'
import type { ReadsServer } from './reads-servers.ts'

export const SUBSCRIBERS = 200
const LOGS = 50
const NOTIFICATIONS = SUBSCRIBERS * (LOGS + 1)
const WAIT_MS = 60_000

/**
 * Returns a server's CPU microseconds per notification.
 *
 * @param grow adds a block with this many logs, and waits until all servers have it
 */
export async function usPerNotification(
  { port, pids, webSocket = `ws://127.0.0.1:${port}` }: ReadsServer,
  grow: (logs: number) => Promise<void>,
): Promise<number> {
  const used = (): number => pids.reduce((sum, pid) => sum + cpuSeconds(pid), 0)
  let received = 0
  const secondsOfBlock = async (notifications: number): Promise<number> => {
    const before = used()
    await grow(LOGS)
    await waitFor(`${notifications} notifications`, WAIT_MS, () => received >= notifications || undefined)
    return used() - before
  }
  const alone = await secondsOfBlock(0)
  using stops = new DisposableStack()
  for (let i = 0; i < SUBSCRIBERS; i++) {
    const socket = new WebSocket(webSocket, { perMessageDeflate: false })
    stops.defer(() => socket.terminate())
    await once(socket, 'open')
    for (const params of [['newHeads'], ['logs', {}]]) {
      socket.send(JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'eth_subscribe', params }))
      await once(socket, 'message')
    }
    socket.on('message', () => received++)
  }
  return (((await secondsOfBlock(NOTIFICATIONS)) - alone) * 1e6) / NOTIFICATIONS
}
