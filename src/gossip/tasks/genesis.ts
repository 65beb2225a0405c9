/** The genesis file travels in pieces from any member that has it. The hash on a master's card proves it. */
import { keccak256 } from '#wasm/keccak.ts'
import { toHex, utf8 } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import { PIECE_CHARACTERS_MAX, type Request, type Result } from '#gossip/codec/frames.ts'
import type { WorkParts } from './parts.ts'

/** Largest genesis file that is fetched from another member. */
const GENESIS_CHARACTERS_MAX = 64 << 20
const PIECES_MAX = GENESIS_CHARACTERS_MAX / PIECE_CHARACTERS_MAX

export function genesisHashOf(text: string): string {
  return toHex(keccak256(utf8(text)))
}

/** Undefined if no member gives it now. */
export function fetchGenesis(
  hash: string,
  { knowledge, admitted, ask, log }: WorkParts,
): Promise<string | undefined> {
  const givers = knowledge.others('alive').flatMap(({ owner, card }) => (card.genesis === hash ? owner : []))
  return admitted.seek('genesis', givers, async (peer) => {
    let text = ''
    for (let pieces = 0; pieces < PIECES_MAX; pieces++) {
      const { piece } = await ask(peer, { kind: 'genesis', hash, from: text.length })
      if (piece === '') break
      text += piece
    }
    if (genesisHashOf(text) === hash) return text
    log.warn('the genesis of a member has another hash, or is too large: give --genesis if this lasts', {
      code: 'member/genesis',
      member: peer,
    })
    return undefined
  })
}

/** @throws Fault member/genesis, member/busy */
export function giveGenesis(
  { peer, hash, from }: Request & { readonly kind: 'genesis'; readonly peer: string },
  text: string,
  { knowledge, admitted }: WorkParts,
): Result<'genesis'> {
  if (knowledge.own.card.genesis !== hash)
    throw new Fault('member/genesis', 'this member has no such genesis')
  admitted.admit('genesis', 'sync', peer)
  if (from >= text.length) admitted.release('genesis', peer)
  return { piece: text.slice(from, from + PIECE_CHARACTERS_MAX) }
}
