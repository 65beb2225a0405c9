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
import { cannotUnmarshal, type DecodeTarget, fixedBytes, goKind } from './geth-hex.ts'
import {
  fieldName,
  fieldNames,
  listOf,
  objectOf,
  unmarshal,
  type DecodeState,
  structFields,
  type StructLocation,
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
  const raw = unmarshal((state) => requestFields(value, index, state))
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
  state: DecodeState,
): Omit<SimulationRequest, 'blocks'> & { readonly blocks: readonly RawBlockOfCalls[] } {
  let blocks: readonly RawBlockOfCalls[] = []
  const flags = { TraceTransfers: false, Validation: false, ReturnFullTransactions: false }

  const json = objectOf(value, { index, type: 'ethapi.simOpts' }, state)
  for (const [name, given] of structFields(json ?? {}, REQUEST)) {
    const location = { index, field: fieldName('simOpts', name, { index }) }
    if (name === 'BlockStateCalls') {
      const items = itemsOf(given, { ...location, type: '[]ethapi.simBlock' }, state)
      blocks = items.map((one) => blockOfCalls(one, { ...location, isInUnmarshaler: true }))
    } else if (typeof given === 'boolean') {
      flags[name] = given
    } else if (given !== null) {
      state.error ??= cannotUnmarshal(goKind(given), { ...location, type: 'bool' })
    }
  }

  return {
    blocks,
    traceTransfers: flags.TraceTransfers,
    validation: flags.Validation,
    fullTransactions: flags.ReturnFullTransactions,
  }
}

/** Go's names, in error messages, for the types that geth first decodes a block into. */
const RAW_ACCOUNTS = 'map[common.Address]json.RawMessage'
const RAW_BLOCK = `struct { BlockOverrides json.RawMessage; StateOverrides ${RAW_ACCOUNTS}; Calls []ethapi.TransactionArgs }`

/** Decodes geth's `simBlock`: first its calls and overridden addresses, and then the overrides themselves. */
function blockOfCalls(value: unknown, outer: StructLocation): RawBlockOfCalls {
  let block: unknown = null
  let calls: readonly CallObject[] = []
  const accounts = new Map<Hex, { readonly address: Uint8Array; readonly json: unknown }>()

  unmarshal((state) => {
    for (const [name, given] of structFields(fieldsOf(value, { ...outer, type: RAW_BLOCK }, state), BLOCK)) {
      const location = { ...outer, field: fieldName('simBlock', name, outer) }
      if (name === 'BlockOverrides') {
        block = given
      } else if (name === 'Calls') {
        calls = callsOf(given, location, state)
      } else if (given === null) {
        accounts.clear()
      } else {
        const overrides = fieldsOf(given, { ...location, type: RAW_ACCOUNTS }, state)
        for (const [key, json] of Object.entries(overrides)) {
          const address = fixedBytes(key, 20, { ...location, type: 'common.Address' })
          accounts.set(toHex(address), { address, json })
        }
      }
    }
  })

  return {
    calls,
    block: block === null ? {} : strictHeaderOverrides(block, outer),
    state: new Map(
      [...accounts].map(([key, { address, json }]) => [key, strictAccountOverride(json, address, outer)]),
    ),
  }
}

function callsOf(value: unknown, location: StructLocation, state: DecodeState): CallObject[] {
  return itemsOf(value, { ...location, type: '[]ethapi.TransactionArgs' }, state).map((call) => {
    const fields = fieldsOf(call, { ...location, type: 'ethapi.TransactionArgs' }, state)
    return transactionArgs(fields, location, state)
  })
}

/** Returns the items of a list. As in Go, null is an empty list. */
function itemsOf(value: unknown, into: DecodeTarget, state: DecodeState): readonly unknown[] {
  return (value === null ? undefined : listOf(value, into, state)) ?? []
}

/** Returns the fields of a struct or map. As in Go, null has none. */
function fieldsOf(value: unknown, into: DecodeTarget, state: DecodeState): object {
  return (value === null ? undefined : objectOf(value, into, state)) ?? {}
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
