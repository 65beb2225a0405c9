/** Sends the moves of the cluster's head to one subscribed caller, in order and exactly once. */
import type { Connection } from '#io/net/transport.ts'
import { encodeToCaller } from '#link/codec/link.ts'
import type { LinkServerDeps } from './server-deps.ts'

export interface MoveSender {
  /** Starts the subscription and sends the moves that the server still retains. */
  start(): void
  /**
   * Sends any new moves. Call it before each status, so that the caller has the path to every head reported
   * to it.
   */
  flush(): void
}

export function createMoveSender(
  connection: Pick<Connection, 'send'>,
  { moves = () => [] }: Pick<LinkServerDeps, 'moves'>,
): MoveSender {
  /** Feed position of the last move sent. Undefined until the caller subscribes. */
  let lastSent: number | undefined
  const flush = (): void => {
    if (lastSent === undefined) return
    const after = lastSent
    for (const move of moves()) {
      if (move.position <= after) continue
      connection.send(encodeToCaller({ kind: 'headMoved', ...move }))
      lastSent = move.position
    }
  }
  return {
    start() {
      lastSent ??= -1
      flush()
    },
    flush,
  }
}
