/** Sends the moves of the cluster's head to one subscribed caller, in order and exactly once. */
import type { Connection } from '#base/io/net/transport.ts'
import { encodeToCaller } from '#cluster/link/codec/link.ts'
import type { LinkServerDeps } from './server-deps.ts'
import type { HeadMove } from '#ethereum/chain/block/head-move.ts'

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
  let isStarted = false
  let lastSent: HeadMove | undefined

  const flush = (): void => {
    if (!isStarted) return

    // Find the last sent move by identity instead of by position, because a feed that has lost its tail reuses
    // positions. If that move is no longer retained, all moves are sent.
    const retained = moves()
    const firstUnsent = retained.findLastIndex((move) => move === lastSent) + 1
    for (const move of retained.slice(firstUnsent)) {
      connection.send(encodeToCaller({ kind: 'headMoved', ...move }))
      lastSent = move
    }
  }

  return {
    start() {
      isStarted = true
      flush()
    },
    flush,
  }
}
