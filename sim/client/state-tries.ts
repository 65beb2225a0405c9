/**
 * Builds the full account and storage tries of a state, as a node stores them. They provide the
 * state root for headers, and trie nodes for eth_getProof and witnesses. They are built from the reference
 * model, so no expected root is computed by production code.
 */
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import { serveTrie } from '#ethereum/chain/proof/testing/served-trie.ts'
import { type NodeAtPath, trieNodes } from '#ethereum/chain/proof/testing/trie-nodes.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { nibblesOf } from '#ethereum/chain/trie/nibbles.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'
import type { ServedState } from '#ethereum/devp2p/testing/snap-node.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, fromHex, type Hex, toHex, trimZeros } from '#base/lib/bytes.ts'
import { contractAddress } from './genesis.ts'
import { type Model, slotOf } from './model.ts'

export interface StateTries {
  readonly root: Uint8Array
  readonly accounts: readonly NodeAtPath[]
  /** Storage trie of the test contract. No other account has storage. */
  readonly storage: readonly NodeAtPath[]
  readonly storageRoot: Uint8Array
  /** The same tries, for snap/1. */
  served(): ServedState
}

const EMPTY_ROOT = fromHex(EMPTY_TRIE_ROOT)
const NO_CODE = fromHex(EMPTY_CODE_HASH)

export function triesOf({ balances, nonces, slots, code }: Model): StateTries {
  const slotLeaves = [...slots]
    .filter(([, value]) => value !== 0n)
    .map(([slot, value]) => ({ key: hashed(slotOf(slot)), value: encodeRlp(trimZeros(bigintTo(value, 32))) }))
  const storage = trieNodes(slotLeaves)
  const storageRoot = rootIn(storage)
  const contract = code && encodeRlp([rlpOf(0), rlpOf(0), storageRoot, hashed(code)])
  const accountLeaves = [
    ...(contract ? [{ key: hashed(contractAddress), value: contract }] : []),
    ...[...balances].map(([address, balance]) => ({
      key: hashed(fromHex(address)),
      value: encodeRlp([rlpOf(nonces.get(address) ?? 0), rlpOf(balance), EMPTY_ROOT, NO_CODE]),
    })),
  ]
  const accounts = trieNodes(accountLeaves)
  let state: ServedState | undefined
  const served = (): ServedState =>
    (state ??= {
      accounts: serveTrie(accountLeaves),
      storages: new Map([[toHex(hashed(contractAddress)), serveTrie(slotLeaves)]]),
    })
  return { root: rootIn(accounts), accounts, storage, storageRoot, served }
}

/**
 * Returns the Merkle proof for a key: the nodes, from the root down, that lead to it or show that it is
 * absent.
 */
export function proofPath(key: Uint8Array, nodes: readonly NodeAtPath[]): Uint8Array[] {
  const nibbles = nibblesOf(hashed(key))
  return nodes
    .filter(({ path }) => path.every((nibble, i) => nibbles[i] === nibble))
    .toSorted((a, b) => a.path.length - b.path.length)
    .map(({ rlp }) => rlp)
}

function rootIn(nodes: readonly NodeAtPath[]): Uint8Array {
  const root = nodes.find(({ path }) => path.length === 0)
  return root === undefined ? EMPTY_ROOT : keccak256(root.rlp)
}

/** Cache of key hashes. The simulated state has few keys, so each is hashed only once. */
const hashes = new Map<Hex, Uint8Array>()
const HASHES_MAX = 1_000

function hashed(key: Uint8Array): Uint8Array {
  const text = toHex(key)
  const known = hashes.get(text)
  if (known !== undefined) return known
  if (hashes.size === HASHES_MAX) hashes.clear()
  const hash = keccak256(key)
  hashes.set(text, hash)
  return hash
}
