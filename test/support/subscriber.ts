/** A WebSocket subscriber for tests, which records every notification that it receives. */
import { WebSocket } from 'ws'

export const KINDS = ['newHeads', 'logs', 'transactionReceipts'] as const
export type Kind = (typeof KINDS)[number]

export interface Subscriber {
  /** The results of each subscription, in order. */
  readonly events: Readonly<Record<Kind, unknown[]>>
  /** The cursor of the last event of each kind, if cursors were requested. */
  readonly cursors: Partial<Record<Kind, string>>
  /** Resolves with the close code when the connection closes. */
  readonly closed: Promise<number>
  close(): void
}

/**
 * Connects and subscribes to all `KINDS`.
 *
 * @param before an earlier subscriber to resume from, or `cursors` to start a new one with cursors
 */
export async function subscribe(url: string, before?: Subscriber | 'cursors'): Promise<Subscriber> {
  const socket = new WebSocket(url.replace(/^http/, 'ws'))
  const { events, cursors }: Pick<Subscriber, 'events' | 'cursors'> =
    typeof before === 'object'
      ? before
      : { events: { newHeads: [], logs: [], transactionReceipts: [] }, cursors: {} }
  const ids = new Map<string, Kind>()
  const granted = Promise.withResolvers<void>()
  const closed = new Promise<number>((resolve) => socket.once('close', resolve))
  socket.on('message', (data: Buffer) => {
    const { id, result, params, error } = JSON.parse(data.toString())
    if (params !== undefined) {
      const kind = ids.get(params.subscription) as Kind
      if ('result' in params) events[kind].push(params.result)
      if (params.cursor !== undefined) cursors[kind] = params.cursor
    } else if (error !== undefined) granted.reject(new Error(error.message))
    else ids.set(result, KINDS[id] as Kind)
    if (ids.size === KINDS.length) granted.resolve()
  })
  await new Promise((opened, failed) => socket.once('open', opened).once('error', failed))
  for (const [id, kind] of KINDS.entries()) {
    const options = before === undefined ? {} : { cursor: cursors[kind] ?? true }
    const params = kind === 'newHeads' && before === undefined ? [kind] : [kind, options]
    socket.send(JSON.stringify({ jsonrpc: '2.0', id, method: 'eth_subscribe', params }))
  }
  await granted.promise
  return { events, cursors, closed, close: () => socket.terminate() }
}
