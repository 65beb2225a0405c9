/**
 * State methods of the simulated node: accounts, storage, proofs and witnesses. Like geth with
 * default flags, a node may retain the state of recent blocks only, and then rejects requests for older
 * state with geth's error messages.
 */
import { bigintTo, fromHex, equalBytes, toHex } from '#base/lib/bytes.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { answerProbe, isProbeRequest } from '#master/testing/answer-probe.ts'
import { type BuiltBlock, rulesOf } from './block-builder.ts'
import type { ClientView } from './consensus.ts'
import { CALLEE, contractAddress } from './genesis.ts'
import { accountOf, NO_CODE } from './model-diff.ts'
import { type Offer, withAlteredByte } from './offer.ts'
import { proofPath } from './state-tries.ts'

/** A result as JSON text, or the message of a JSON-RPC error. */
export type Outcome = string | { readonly errorMessage: string }

export const NOT_FOUND: Outcome = { errorMessage: 'header not found' }

/** Number of blocks below its head for which a node retains state. geth retains 128. */
export const RETAINED_STATES = 8

export interface StateHistory {
  readonly view: ClientView
  /** Infinity for an archive node. */
  readonly retainedStates: number
  /** Like reth, the node forgets side chains and serves proofs only at its head. */
  readonly dropsBlocks: boolean
  /** The node serves no witnesses, and proofs only at its head. */
  readonly servesNoState: boolean
  /** Undefined unless the chain has a fork. */
  readonly offer: Offer | undefined
}

/** Handles a JSON-RPC method that reads state. Returns undefined for any other method. */
export function handleStateMethod(
  method: string,
  params: readonly unknown[],
  { find, ...history }: StateHistory & { readonly find: (selector: unknown) => BuiltBlock | undefined },
): Outcome | undefined {
  const address = String(params[0])
  const readAt = (selector: unknown, read: (block: BuiltBlock) => string): Outcome => {
    const block = find(selector)
    if (block === undefined) return NOT_FOUND
    if (isRetained(block, history)) return read(block)
    return { errorMessage: `historical state ${rootText(block)} is not available` }
  }
  if (isProbeRequest(method, params))
    return readAt(
      params[1],
      (block) => `"${answerProbe(method, params, { header: block.header, rules: rulesOf(block) })}"`,
    )

  switch (method) {
    case 'eth_getBalance':
      return readAt(params[1], ({ model }) => quantity(model.balances.get(address)))
    case 'eth_getTransactionCount':
      return readAt(params[1], ({ model }) => quantity(model.nonces.get(address)))
    case 'eth_getCode':
      return readAt(params[1], ({ model }) => `"${toHex(accountOf(model, address)?.code ?? NO_CODE)}"`)
    case 'eth_call':
      // The result tells a checker that the node has run the call, and at which block.
      return (params[0] as { to?: string }).to === CALLEE
        ? readAt(params[1], ({ hash }) => `"${hash}"`)
        : undefined
    case 'eth_getStorageAt':
      return readAt(
        params[2],
        ({ model }) => `"${toHex(bigintTo(model.slots.get(Number(params[1])) ?? 0n, 32))}"`,
      )
    case 'eth_getProof':
      if (history.offer?.isWithheld) return undefined
      if (
        (history.dropsBlocks || history.servesNoState) &&
        (find(params[2]) ?? history.view.head) !== history.view.head
      )
        return { errorMessage: 'distance to target block exceeds maximum proof window' }
      return readAt(params[2], (block) => proofText(address, params[1] as string[], block, history.offer))
    case 'debug_executionWitness':
      return history.servesNoState ? undefined : witnessOf(find({ blockHash: params[0] }), history)
    case 'eth_capabilities':
      return `{"state":{"disabled":false,"oldestBlock":${quantity(oldestState(history))}}}`
    default:
      return undefined
  }
}

function witnessOf(block: BuiltBlock | undefined, history: StateHistory): Outcome {
  if (block === undefined) return { errorMessage: 'block not found' }
  const { parent } = block
  if (parent === undefined) return { errorMessage: `block ${block.hash} found, but parent missing` }
  if (isRetained(parent, history)) return witnessText({ ...block, parent })
  const root = rootText(parent)
  return { errorMessage: `missing trie node ${root} (path ) state 0x${root} is not available` }
}

export function isRetained(
  { number }: BuiltBlock,
  { view, retainedStates }: Pick<StateHistory, 'view' | 'retainedStates'>,
): boolean {
  return number + retainedStates >= view.head.number
}

/**
 * Returns the oldest block with state, for eth_capabilities. geth reports one block fewer than it retains.
 */
function oldestState({ view, retainedStates }: StateHistory): number {
  return Math.max(0, view.head.number + 1 - retainedStates)
}

/** Returns the block's state root in hex, without the 0x prefix. */
function rootText({ header }: BuiltBlock): string {
  return toHex(header.stateRoot).slice(2)
}

function quantity(value: bigint | number | undefined): string {
  return `"0x${(value ?? 0).toString(16)}"`
}

/**
 * Returns the eth_getProof result at a block as JSON text, limited to the fields that Drover and the
 * simulated users read.
 *
 * @param slots storage keys, each 32 bytes in hex
 */
function proofText(
  address: string,
  slots: readonly string[],
  { tries, model }: BuiltBlock,
  offer: Offer | undefined,
): string {
  const text = (node: Uint8Array): string => toHex(offer?.lie === 'nodes' ? withAlteredByte(node) : node)
  const { accounts, storage, storageRoot } = tries()
  const who = fromHex(address)
  const isContract = equalBytes(who, contractAddress)
  return JSON.stringify({
    address,
    accountProof: proofPath(who, accounts).map(text),
    codeHash: toHex(keccak256(accountOf(model, address)?.code ?? NO_CODE)),
    storageHash: isContract ? toHex(storageRoot) : EMPTY_TRIE_ROOT,
    storageProof: slots.map((key) => ({
      key,
      proof: isContract ? proofPath(fromHex(key), storage).map(text) : [],
    })),
  })
}

/**
 * Returns the debug_executionWitness result as JSON text. The contract's storage trie is included in full,
 * because deleting a slot needs its sibling nodes.
 */
function witnessText({ parent, reads }: BuiltBlock & { readonly parent: BuiltBlock }): string {
  const { accounts, storage } = parent.tries()
  const nodes = new Set([...reads].flatMap((address) => proofPath(fromHex(address), accounts)))
  const callsContract = [...reads].some((address) => equalBytes(fromHex(address), contractAddress))
  if (callsContract) for (const { rlp } of storage) nodes.add(rlp)
  const state = [...nodes].map((node) => toHex(node))
  const codes = callsContract && parent.model.code ? [toHex(parent.model.code)] : []
  return `{"headers":[${parent.json.hashes}],"codes":${JSON.stringify(codes)},"state":${JSON.stringify(state)},"keys":null}`
}
