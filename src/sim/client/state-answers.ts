/**
 * A client's answers about states: accounts, proofs and witnesses. As geth on default flags, a client may keep only
 * the states of its newest blocks, and then refuses older ones in geth's words.
 */
import { bigintTo, fromHex, equalBytes, toHex } from '#lib/bytes.ts'
import type { BuiltBlock } from './block-builder.ts'
import type { ClientView } from './consensus.ts'
import { notebook, NOTEBOOK_CODE } from './genesis.ts'
import { proofText } from './proof.ts'
import { witnessText } from './witness.ts'

/** A result as JSON text, or the client's refusal. */
export type Outcome = string | { readonly refused: string }

export const NOT_FOUND: Outcome = { refused: 'header not found' }

/** How many blocks below its head a client knows states. geth says 128. */
export const KEPT_STATES = 8

export interface States {
  readonly view: ClientView
  /** Infinity for a client that forgets nothing. */
  readonly keptStates: number
}

/** Undefined for a method that is not about a state. */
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

/** geth names one block less than it has. */
function oldestState({ view, keptStates }: States): number {
  return Math.max(0, view.head.number + 1 - keptStates)
}

/** Without 0x. */
function rootText({ header }: BuiltBlock): string {
  return toHex(header.stateRoot).slice(2)
}

function quantity(value: bigint | number | undefined): string {
  return `"0x${(value ?? 0).toString(16)}"`
}
