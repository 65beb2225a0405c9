/**
 * The P2P port of a simulated execution client. It performs the handshake and serves snap/1 as geth 1.17.8
 * does, with tiny pages.
 */
import { decodeRlp, encodeRlp, type RlpItem } from '#chain/codec/rlp.ts'
import { rlpList, rlpOf, rlpStrings } from '#chain/codec/rlp-fields.ts'
import type { ServedTrie } from '#chain/proof/testing/served-trie.ts'
import { EMPTY_CODE_HASH } from '#chain/state-view.ts'
import { EMPTY_TRIE_ROOT } from '#chain/trie/trie-root.ts'
import { type Hex, toHex } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { PeerDialer, PeerMessage } from '#io/net/peer.ts'
import { SNAP_REQUESTS } from '#replica/state-sync/snap/peer.ts'
import { FIRST_KEY } from '#store/base-state/entries.ts'

export const ENODE = `enode://${'ab'.repeat(64)}@127.0.0.1:30303`

export interface ServedState {
  readonly accounts: ServedTrie
  /** By the hash of the address. */
  readonly storages: ReadonlyMap<Hex, ServedTrie>
}

export interface SnapNode {
  /** Returns undefined if the client has pruned the state. */
  stateOf(root: Hex): ServedState | undefined
  codeOf(hash: Hex): Uint8Array | undefined
  /** Returns the number of leaves in the next page. */
  pageSize(): number
  delayMs(): number
  /** Changes or drops what the client sends. */
  tamper?: (message: PeerMessage) => PeerMessage | undefined
}

export function snapDialer(node: SnapNode, clock: Clock): PeerDialer {
  return {
    id: new Uint8Array(64),
    async dial(_, signal) {
      const status = [rlpOf(69), rlpOf(1), FIRST_KEY, [], rlpOf(0), rlpOf(0), FIRST_KEY]
      const sent: PeerMessage[] = []
      let notify = Promise.withResolvers<void>()
      const emit = (code: number, item: RlpItem): void => {
        const message = (node.tamper ?? ((same) => same))({ code, data: encodeRlp(item) })
        if (message !== undefined) sent.push(message)
        notify.resolve()
      }
      signal.addEventListener('abort', () => notify.resolve())
      emit(0, [rlpOf(5)])
      emit(16, status)
      return {
        send({ code, data }) {
          if (code < SNAP_REQUESTS.accounts) return
          const [id = [], ...fields] = rlpList(decodeRlp(data), 'a request')
          clock.after(node.delayMs(), () => emit(code + 1, [id, ...respond(node, code, fields)]))
        },
        async receive() {
          while (sent.length === 0 && !signal.aborted) await (notify = Promise.withResolvers()).promise
          if (signal.aborted) throw new Fault('peer/lost', 'the connection is closed')
          return sent.shift() as PeerMessage
        },
      }
    },
  }
}

function respond(node: SnapNode, code: number, [first, second, third]: readonly RlpItem[]): RlpItem[] {
  const size = node.pageSize()
  if (code === SNAP_REQUESTS.codes)
    return [
      rlpStrings(first, 'hashes')
        .flatMap((hash) => node.codeOf(toHex(hash)) ?? [])
        .slice(0, size),
    ]
  const state = node.stateOf(toHex(first as Uint8Array))
  if (state === undefined) return [[], []]
  if (code === SNAP_REQUESTS.slots) {
    const storages = rlpStrings(second, 'accounts').flatMap((hash) => state.storages.get(toHex(hash)) ?? [])
    return slots(storages, third as Uint8Array, size)
  }
  const { leaves, proof } = state.accounts.range(second as Uint8Array, size)
  return [leaves.map(({ key, value }) => [key, rlpStrings(decodeRlp(value), 'an account').map(slim)]), proof]
}

function slim(field: Uint8Array): Uint8Array {
  return [EMPTY_TRIE_ROOT, EMPTY_CODE_HASH].includes(toHex(field)) ? new Uint8Array(0) : field
}

/**
 * Builds a StorageRanges response. Complete storage tries have no proof; the first partial one has one and
 * ends the response.
 */
function slots(storages: readonly ServedTrie[], origin: Uint8Array, size: number): RlpItem[] {
  const lists: RlpItem[] = []
  let left = size
  for (const storage of storages) {
    const { leaves, proof } = storage.range(origin, left)
    if (leaves.length > 0) lists.push(leaves.map(({ key, value }) => [key, value]))
    if (leaves.length < storage.leaves.length || origin.some((byte) => byte > 0)) return [lists, proof]
    if ((left -= leaves.length) === 0) break
  }
  return [lists, []]
}
