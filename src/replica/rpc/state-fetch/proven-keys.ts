/**
 * Verifies a node's eth_getProof result against the state root from the feed. A wrong trie node
 * has a different hash and is never found, so a faulty node can cause a failure but never a wrong value.
 */
import { ancestorsOf } from '#ethereum/chain/proof/ancestors.ts'
import { ProvenState } from '#ethereum/chain/proof/proven-state.ts'
import { ACCOUNT_BYTES, EMPTY_CODE_HASH, Lookup } from '#ethereum/chain/state-view.ts'
import { jsonBytes, jsonList, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { FetchedValue } from '#store/base-state/base.ts'

/** Offset of the code hash in the 72-byte account record. */
const CODE_HASH_AT = 40

export interface ProvenAccount {
  readonly found: readonly FetchedValue[]
  /** Undefined if the account has no code. */
  readonly codeHash: Hex | undefined
}

/**
 * Extracts the verified account and slot values from a proof.
 *
 * @param proof the result of eth_getProof for `address` and `slots`
 * @throws Fault replica/bad-proof, chain/malformed, chain/rlp
 */
export function provenAccount(
  proof: unknown,
  {
    stateRoot,
    address,
    slots,
  }: { readonly stateRoot: Uint8Array; readonly address: Hex; readonly slots: readonly Hex[] },
): ProvenAccount {
  const json = jsonObject(proof, 'proof')
  const storage = jsonList(json['storageProof'] ?? [], 'storageProof')
  const nodes = [
    ...nodesIn(json['accountProof'] ?? [], 'accountProof'),
    ...storage.flatMap((slot) => nodesIn(jsonObject(slot, 'storageProof')['proof'], 'proof')),
  ]
  const state = new ProvenState(stateRoot, { state: nodes, codes: [] }, NO_ANCESTORS)

  const who = fromHex(address)
  const account = new Uint8Array(ACCOUNT_BYTES)
  const exists = requireProven(state.account(who, account), address)
  const codeHash = toHex(account, CODE_HASH_AT)

  const found = slots.map((text): FetchedValue => {
    const value = new Uint8Array(32)
    const slot = fromHex(text)
    requireProven(state.slot(who, slot, value), address)
    return { kind: 'slot', address: who, slot, value }
  })

  return {
    found: [{ kind: 'account', address: who, account: exists ? account : undefined }, ...found],
    codeHash: exists && codeHash !== EMPTY_CODE_HASH ? codeHash : undefined,
  }
}

/** An empty chain of ancestors. `ProvenState` requires one, but no block hash is read here. */
const NO_ANCESTORS = ancestorsOf({ number: 0, parentHash: `0x${'00'.repeat(32)}` as never }, [])

function nodesIn(list: unknown, what: string): Uint8Array[] {
  return jsonList(list, what).map((node) => jsonBytes(node, what))
}

/**
 * Returns whether the proof shows that a key exists.
 *
 * @throws Fault replica/bad-proof if the proof does not cover the key
 */
function requireProven(lookup: Lookup, address: Hex): boolean {
  if (lookup !== Lookup.missing) return lookup === Lookup.found
  throw new Fault(
    'replica/bad-proof',
    `the node's proof for ${address} does not match the block's state root`,
    {
      address,
    },
  )
}
