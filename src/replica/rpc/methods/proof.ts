/**
 * eth_getProof (EIP-1186) in geth's format: Merkle proofs of an account and its slots, at any block within
 * the state history.
 */
import { ACCOUNT_BYTES, Lookup } from '#ethereum/chain/state-view.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'
import { type Json, quantityOfBytes } from '#ethereum/rpc/encode/encode.ts'
import {
  address,
  type BlockSelector,
  blockSelector,
  LATEST,
  optional,
  proofKeys,
  readParams,
  required,
  strings,
} from '#ethereum/rpc/decode/params.ts'
import type { StateProofs } from '#store/trie/proofs.ts'
import { missingState, noTrie, viewAndHeaderAt } from '#replica/rpc/view/rpc-context.ts'
import type { Handlers } from '#replica/rpc/call/handler.ts'

const ZERO_HASH = toHex(new Uint8Array(32))
/** The approximate JSON size of one slot's proof in a large contract. */
const PROOF_BYTES = 8_192

export const proofMethods = {
  *eth_getProof(params, context) {
    const [who, texts, where] = readParams(
      params,
      required(address),
      required(strings),
      optional<BlockSelector>(blockSelector, LATEST),
    )
    const keys = proofKeys(texts)

    const { view, header } = viewAndHeaderAt(context, where)
    const proofs = context.storeView.proofsAt(header.number, context.pace)
    if (proofs === undefined) throw noTrie(context, 'proofs')

    // An account's record is its nonce (8 bytes), its balance (32) and its code hash (32).
    const record = new Uint8Array(ACCOUNT_BYTES)

    // Forward the call if the store lacks a key. A replica that starts from a snapshot may have imported the
    // whole trie before all of the snapshot's state has arrived.
    const isFound = (lookup: Lookup): boolean => {
      if (lookup === Lookup.missing) throw missingState(context)
      return lookup === Lookup.found
    }
    const exists = isFound(view.account(who, record))
    const storageHash = exists ? toHex(proofs.storageRoot(who)) : ZERO_HASH

    const value = new Uint8Array(32)
    const storageProof: Json[] = []
    const hasNoStorage = storageHash === ZERO_HASH || storageHash === EMPTY_TRIE_ROOT
    for (const { key, text } of keys) {
      // Let other calls run when this one's time slice is over, and report how much memory its result holds so far.
      if (context.isSliceOver?.()) yield storageProof.length * PROOF_BYTES
      context.pace()
      isFound(view.slot(who, key, value))
      storageProof.push({
        key: text,
        value: quantityOfBytes(value, 0, 32),
        proof: hasNoStorage ? [] : nodes(proofs.slot(who, key)),
      })
    }

    return {
      address: toHex(who),
      accountProof: nodesOrNull(proofs, who),
      balance: quantityOfBytes(record, 8, 40),
      codeHash: exists ? toHex(record, 40, 72) : ZERO_HASH,
      nonce: quantityOfBytes(record, 0, 8),
      storageHash,
      storageProof,
    }
  },
} satisfies Handlers

/** Returns the account proof, or null if the state is empty, as geth does. */
function nodesOrNull(proofs: StateProofs, who: Uint8Array): Json {
  const found = proofs.account(who)
  return found.length === 0 ? null : nodes(found)
}

function nodes(proof: readonly Uint8Array[]): Hex[] {
  return proof.map((node) => toHex(node))
}
