/** Sends the moves of the cluster's head to one subscribed caller, in order and exactly once. */
import type { Connection } from '#io/net/transport.ts'
import { encodeToCaller } from '#link/codec/link.ts'
import type { LinkPortParts } from './server-deps.ts'

export interface MoveTeller {
  /** Starts the subscription and sends the moves that the server still retains. */
  begin(): void
  /**
   * Sends any new moves. Call it before each status, so that the caller has the path to every head reported
   * to it.
   */
  tell(): void
}

export function createMoveTeller(
  connection: Pick<Connection, 'send'>,
  { moves = () => [] }: Pick<LinkPortParts, 'moves'>,
): MoveTeller {
  /** Feed position of the last move sent. Undefined until the caller subscribes. */
  let told: number | undefined
  const tell = (): void => {
    if (told === undefined) return
    const after = told
    for (const move of moves()) {
      if (move.position <= after) continue
      connection.send(encodeToCaller({ kind: 'headMoved', ...move }))
      told = move.position
    }
  }
  return {
    begin() {
      told ??= -1
      tell()
    },
    tell,
  }
}
