/**
 * State methods of the simulated execution client: accounts, storage, proofs and witnesses. Like geth with
 * default flags, a client may retain the state of recent blocks only, and then rejects requests for older
 * state with geth's error messages.
 */
import { bigintTo, fromHex, equalBytes, toHex } from '#lib/bytes.ts'
import type { BuiltBlock } from './block-builder.ts'
import type { ClientView } from './consensus.ts'
import { notebook, NOTEBOOK_CODE } from './genesis.ts'
import { proofText } from './proof.ts'
import { witnessText } from './witness.ts'

/** A result as JSON text, or the message of a JSON-RPC error. */
export type Outcome = string | { readonly refused: string }

export const NOT_FOUND: Outcome = { refused: 'header not found' }

/** Number of blocks below its head for which a client retains state. geth retains 128. */
export const KEPT_STATES = 8

export interface States {
  readonly view: ClientView
  /** Infinity for an archive node. */
  readonly keptStates: number
}

/** Handles a JSON-RPC method that reads state. Returns undefined for any other method. */
export function stateAnswer(
  method: string,
  params: readonly unknown[],
  { find, ...states }: States & { readonly find: (place: unknown) => BuiltBlock | undefined },
): Outcome | undefined {
  const address = String(params[0])
  const of = (place: unknown, read: (block: BuiltBlock) => string): Outcome => {
    const block = find(place)
    if (block === undefined) return NOT_FOUND
    if (isKept(block, states)) return read(block)
    return { refused: `historical state ${rootText(block)} is not available` }
  }
  switch (method) {
    case 'eth_getBalance':
      return of(params[1], ({ model }) => quantity(model.balances.get(address)))
    case 'eth_getTransactionCount':
      return of(params[1], ({ model }) => quantity(model.nonces.get(address)))
    case 'eth_getCode':
      return of(params[1], () => `"${equalBytes(fromHex(address), notebook) ? toHex(NOTEBOOK_CODE) : '0x'}"`)
    case 'eth_getStorageAt':
      return of(
        params[2],
        ({ model }) => `"${toHex(bigintTo(model.slots.get(Number(params[1])) ?? 0n, 32))}"`,
      )
    case 'eth_getProof':
      return of(params[2], (block) => proofText(address, params[1] as string[], block))
    case 'debug_executionWitness':
      return witnessOf(find({ blockHash: params[0] }), states)
    case 'eth_capabilities':
      return `{"state":{"disabled":false,"oldestBlock":${quantity(oldestState(states))}}}`
    default:
      return undefined
  }
}

function witnessOf(block: BuiltBlock | undefined, states: States): Outcome {
  if (block === undefined) return { refused: 'block not found' }
  const { parent } = block
  if (parent === undefined) return { refused: `block ${block.hash} found, but parent missing` }
  if (isKept(parent, states)) return witnessText({ ...block, parent })
  const root = rootText(parent)
  return { refused: `missing trie node ${root} (path ) state 0x${root} is not available` }
}

function isKept({ number }: BuiltBlock, { view, keptStates }: States): boolean {
  return number + keptStates >= view.head.number
}

/**
 * Returns the oldest block with state, for eth_capabilities. geth reports one block fewer than it retains.
 */
function oldestState({ view, keptStates }: States): number {
  return Math.max(0, view.head.number + 1 - keptStates)
}

/** Returns the block's state root in hex, without the 0x prefix. */
function rootText({ header }: BuiltBlock): string {
  return toHex(header.stateRoot).slice(2)
}

function quantity(value: bigint | number | undefined): string {
  return `"0x${(value ?? 0).toString(16)}"`
}
