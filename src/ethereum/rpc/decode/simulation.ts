/** Decodes the request of `eth_simulateV1` (geth's `simOpts`). */
import { failed } from '#ethereum/rpc/server/errors.ts'
import { rpcLimits } from '#ethereum/rpc/server/limits.ts'
import type { HeaderOverrides, StateOverrides } from '#ethereum/chain/call-input.ts'
import {
  checkBlockOverrides,
  type RawBlockOverrides,
  strictAccountOverride,
  strictHeaderOverrides,
} from './overrides.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'
import { type CallObject, transactionArgs } from './call-object.ts'
import { fixedKey, goKind } from './geth-hex.ts'
import {
  fieldNames,
  inside,
  listOf,
  type Location,
  objectOf,
  rootOf,
  structFields,
  typeMismatch,
} from './go-struct.ts'

export interface SimulationRequest {
  readonly blocks: readonly BlockOfCalls[]
  readonly traceTransfers: boolean
  readonly validation: boolean
  readonly fullTransactions: boolean
}

export interface BlockOfCalls {
  readonly block: HeaderOverrides
  readonly state: StateOverrides
  readonly calls: readonly CallObject[]
}

type RawBlockOfCalls = Omit<BlockOfCalls, 'block'> & { readonly block: RawBlockOverrides }

const REQUEST = fieldNames('BlockStateCalls', 'TraceTransfers', 'Validation', 'ReturnFullTransactions')
const BLOCK = fieldNames('BlockOverrides', 'StateOverrides', 'Calls')

/**
 * Decodes parameter `index` as the blocks and options of `eth_simulateV1`.
 *
 * @throws RpcFailure
 */
export function simulationRequest(value: unknown, index: number): SimulationRequest {
  const raw = requestFields(value, index)
  try {
    return { ...raw, blocks: raw.blocks.map((each) => ({ ...each, block: supportedBlock(each.block) })) }
  } catch (unsupported) {
    // A block override is out of range for replicas, and this error has the simulation forwarded to a node.
    // Check the size limits first, because they also apply there.
    checkSimulationSize({ ...raw, blocks: raw.blocks.map((each) => ({ ...each, block: {} })) })
    throw unsupported
  }
}

/**
 * Range-checks block overrides, clamping the block number: no simulation gets beyond 2^53, so the exact value
 * does not matter.
 */
function supportedBlock(block: RawBlockOverrides): HeaderOverrides {
  const { number } = block
  const highest = BigInt(Number.MAX_SAFE_INTEGER)
  return checkBlockOverrides(
    number === undefined || number <= highest ? block : { ...block, number: highest },
  )
}

function requestFields(
  value: unknown,
  index: number,
): Omit<SimulationRequest, 'blocks'> & { readonly blocks: readonly RawBlockOfCalls[] } {
  let blocks: readonly RawBlockOfCalls[] = []
  const flags = { TraceTransfers: false, Validation: false, ReturnFullTransactions: false }

  const root = rootOf(index, 'simOpts')
  for (const [name, given, key] of structFields(objectOf(value, root, 'ethapi.simOpts'), REQUEST)) {
    const at = inside(root, key)
    if (name === 'BlockStateCalls')
      blocks = listOf(given, at, '[]ethapi.simBlock').map((one) => blockOfCalls(one, index))
    else if (typeof given === 'boolean') flags[name] = given
    else if (given !== null) throw typeMismatch(goKind(given), at, 'bool')
  }

  return {
    blocks,
    traceTransfers: flags.TraceTransfers,
    validation: flags.Validation,
    fullTransactions: flags.ReturnFullTransactions,
  }
}

/** Go's names, in error messages, for the types that geth first decodes a block into. */
const RAW_ACCOUNTS = 'map[common.Address]jsontext.Value'
const RAW_BLOCK = `struct { BlockOverrides jsontext.Value; StateOverrides ${RAW_ACCOUNTS}; Calls []ethapi.TransactionArgs }`

/** Decodes geth's `simBlock`: first its calls and overridden addresses, and then the overrides themselves. */
function blockOfCalls(value: unknown, index: number): RawBlockOfCalls {
  let block: unknown = null
  let calls: readonly CallObject[] = []
  const accounts = new Map<Hex, { readonly address: Uint8Array; readonly json: unknown }>()

  const root = rootOf(index)
  for (const [name, given, key] of structFields(objectOf(value, root, RAW_BLOCK), BLOCK)) {
    const at = inside(root, key)
    if (name === 'BlockOverrides') {
      block = given
    } else if (name === 'Calls') {
      calls = callsOf(given, at)
    } else if (given === null) {
      accounts.clear()
    } else {
      for (const [account, json] of Object.entries(objectOf(given, at, RAW_ACCOUNTS))) {
        const address = fixedKey(account, 'Address', index)
        accounts.set(toHex(address), { address, json })
      }
    }
  }

  return {
    calls,
    block: block === null ? {} : strictHeaderOverrides(block, index),
    state: new Map(
      [...accounts].map(([key, { address, json }]) => [key, strictAccountOverride(json, address, index)]),
    ),
  }
}

function callsOf(value: unknown, list: Location): CallObject[] {
  return listOf(value, list, '[]ethapi.TransactionArgs').map((call, i) => {
    const at = inside(list, i)
    return transactionArgs(objectOf(call, at, 'ethapi.TransactionArgs'), at)
  })
}

/** Enforces the request size limits before any state is read, as geth does. */
export function checkSimulationSize({ blocks }: SimulationRequest): void {
  if (blocks.length === 0) throw failed('invalidParams', 'empty input')
  if (blocks.length > rpcLimits.simulatedBlocksMax.value) throw failed('clientLimit', 'too many blocks')

  const inBlock = rpcLimits.simulatedBlockCallsMax.value
  const inAll = rpcLimits.simulatedCallsMax.value
  let count = 0
  for (const { calls } of blocks) {
    if (calls.length > inBlock)
      throw failed('clientLimit', `too many calls in block: ${calls.length} > ${inBlock}`)
    count += calls.length
    if (count > inAll) throw failed('clientLimit', `too many calls: ${count} > ${inAll}`)
  }
}
