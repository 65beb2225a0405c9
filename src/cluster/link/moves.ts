/**
 * Sends the moves of the cluster's head to one subscribed gateway, in order and exactly once. A move lists
 * the blocks that one change of the head has removed and added.
 */
import type { Connection } from '#base/io/net/transport.ts'
import { encodeToCaller } from '#cluster/link/codec/link.ts'
import type { LinkServerDeps } from './server-deps.ts'
import type { HeadMove } from '#ethereum/chain/block/head-move.ts'

export interface MoveSender {
  /** Starts the subscription and sends the moves that the server still retains. */
  start(): void
  /**
   * Sends any new moves. Call it before each of the replica's status messages, so that the gateway knows the
   * blocks that lead to every head that is reported to it.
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

    // Find the last sent move by object identity instead of by feed position, because a feed that has lost
    // its newest records reuses positions. If that move is no longer retained, all moves are sent.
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
