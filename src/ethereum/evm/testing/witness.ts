/**
 * Test helpers that build witnesses and proofs for a small state, and blocks whose headers match their
 * execution.
 */
import type { Block } from '#ethereum/chain/block/frame.ts'
import {
  receiptsRootAndBloom,
  requestsHash,
  stateRoot,
  transactionsRoot,
  withdrawalsRoot,
} from '#ethereum/chain/block/roots.ts'
import type { Witness } from '#ethereum/chain/block/witness.ts'
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { headerFromFields } from '#ethereum/chain/header/header-rlp.ts'
import type { StateKeys } from '#ethereum/chain/proof/state-keys.ts'
import { type NodeAtPath, trieNodes } from '#ethereum/chain/proof/testing/trie-nodes.ts'
import { nibblesOf } from '#ethereum/chain/trie/nibbles.ts'
import { slotLeaf } from '#ethereum/chain/trie/state-trie.ts'
import { type TrieEntry, trieRoot } from '#ethereum/chain/trie/trie-root.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { assert } from '#base/lib/assert.ts'
import { fromHex, type Hex } from '#base/lib/bytes.ts'
import { executeBlock } from '#ethereum/evm/block/execute-block.ts'
import type { MapState } from './map-state.ts'
import type { World } from './world.ts'

/** Builds a witness that contains the full state and the header of its block. */
export function fullWitness(header: Header, state: MapState): Witness {
  const { accounts, storages } = entriesOf(state)
  const nodes = [...storages.values(), accounts].flatMap((entries) =>
    trieNodes(entries).map(({ rlp }) => rlp),
  )
  return { state: nodes, codes: [...state.codes.values()], headers: [header.rlp] }
}

/** Returns the trie nodes that `eth_getProof` would return for these keys. */
export function proofNodes(state: MapState, keys: StateKeys): Uint8Array[] {
  const { accounts, storages } = entriesOf(state)
  return [...keys].flatMap(([address, slots]) => [
    ...nodesTo(fromHex(address), accounts),
    ...[...slots].flatMap((slot) => nodesTo(fromHex(slot), storages.get(address) ?? [])),
  ])
}

/** Returns the trie nodes on the path to a key, which is given unhashed. */
function nodesTo(plain: Uint8Array, entries: readonly TrieEntry[]): Uint8Array[] {
  const nibbles = nibblesOf(keccak256(plain))
  const leads = ({ path }: NodeAtPath): boolean => path.every((nibble, i) => nibble === nibbles[i])
  return trieNodes(entries)
    .filter(leads)
    .map(({ rlp }) => rlp)
}

function entriesOf(state: MapState): {
  readonly accounts: readonly TrieEntry[]
  readonly storages: ReadonlyMap<Hex, readonly TrieEntry[]>
} {
  const storages = new Map<Hex, readonly TrieEntry[]>()
  const accounts = [...state.accounts].map(([address, { nonce, balance, codeHash }]): TrieEntry => {
    const slots = [...(state.slots.get(address) ?? [])].map(([slot, value]) => ({
      key: keccak256(fromHex(slot)),
      value: slotLeaf(value) ?? new Uint8Array(0),
    }))
    storages.set(address as Hex, slots)
    const leaf = encodeRlp([rlpOf(nonce), rlpOf(balance), trieRoot(slots), codeHash])
    return { key: keccak256(fromHex(address)), value: leaf }
  })
  return { accounts, storages }
}

/** Executes the block, writes the results into its header, and advances the world's state past it. */
export function sealBlock(block: Block, { rules, view }: World): Block {
  const executed = executeBlock(block, rules, view)
  assert(executed.kind === 'executed', 'test block must be executable')
  view.applyDelta(executed.delta)

  const { accounts, slots } = view.contents()
  const { root, bloom } = receiptsRootAndBloom(executed.receipts)
  const header = headerFromFields({
    ...block.header,
    transactionsRoot: transactionsRoot(block.transactions),
    ...(block.withdrawals && { withdrawalsRoot: withdrawalsRoot(block.withdrawals) }),
    ...(executed.requests && { requestsHash: requestsHash(executed.requests) }),
    gasUsed: executed.gasUsed,
    receiptsRoot: root,
    logsBloom: bloom,
    stateRoot: stateRoot(accounts, slots),
  })

  view.hashes.set(header.number, header.hash)
  return { ...block, header }
}
