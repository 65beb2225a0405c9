/** Tells one caller each move of the cluster's head once, in order, after it has asked for them. */
import type { Connection } from '#io/net/transport.ts'
import { encodeToCaller } from '#link/codec/link.ts'
import type { LinkPortParts } from './server-deps.ts'

export interface MoveTeller {
  /** Begins with the moves that the port still has. */
  begin(): void
  /** To be called before each status, so that a caller knows the way to every head it hears of. */
  tell(): void
}

export function createMoveTeller(
  connection: Pick<Connection, 'send'>,
  { moves = () => [] }: Pick<LinkPortParts, 'moves'>,
): MoveTeller {
  /** Position of the last one that was told. */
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
