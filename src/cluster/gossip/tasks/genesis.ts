/**
 * Transfers the genesis file in pieces from any gossip member that has it, and verifies it against the hash
 * that a master has announced.
 */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { toHex, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import { PIECE_CHARACTERS_MAX, type Request, type Result } from '#cluster/gossip/codec/frames.ts'
import type { TaskDeps } from './deps.ts'

/** The size limit of a genesis file (ethereum/chain/fork/limits.ts). */
const GENESIS_CHARACTERS_MAX = 256 << 20
const PIECES_MAX = GENESIS_CHARACTERS_MAX / PIECE_CHARACTERS_MAX

/** Returns the keccak-256 hash of a genesis file's UTF-8 text, as hex. */
export function genesisHashOf(text: string): string {
  return toHex(keccak256(utf8(text)))
}

/**
 * Fetches the genesis file with this hash from a live member. Resolves to undefined if no member can serve it
 * now.
 */
export function fetchGenesis(
  hash: string,
  { membership, admission, sendRequest, log }: TaskDeps,
): Promise<string | undefined> {
  const servers = membership
    .others('alive')
    .filter(({ record }) => record.genesis === hash)
    .map(({ owner }) => owner)

  // Try the members that have the file one after another, until one delivers it.
  return admission.syncFromAny('genesis', servers, async (peer) => {
    let text = ''
    for (let pieces = 0; pieces < PIECES_MAX; pieces++) {
      const { piece } = await sendRequest(peer, { kind: 'genesis', hash, from: text.length })
      if (piece === '') break
      text += piece
    }

    if (genesisHashOf(text) === hash) return text
    log.warn('genesis file from member has the wrong hash or is too large: pass --genesis if this persists', {
      code: 'member/genesis' satisfies FaultCode,
      member: peer,
    })
    return undefined
  })
}

/** Returns the requested piece of the genesis file. @throws Fault member/genesis, member/busy */
export function serveGenesis(
  { peer, hash, from }: Request & { readonly kind: 'genesis'; readonly peer: string },
  read: () => string,
  { membership, admission }: TaskDeps,
): Result<'genesis'> {
  if (membership.own.record.genesis !== hash)
    throw new Fault('member/genesis', 'this member has no genesis file with that hash')

  // A member serves only a few transfers at once. The peer takes or renews a slot, and frees it at the end of
  // the file.
  admission.admit('genesis', 'sync', peer)

  const text = read()
  if (from >= text.length) admission.release('genesis', peer)
  return { piece: text.slice(from, from + PIECE_CHARACTERS_MAX) }
}
