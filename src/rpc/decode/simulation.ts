/** Decodes the request of `eth_simulateV1` (geth's `simOpts`). */
import type { HeaderOverrides, StateOverrides } from '#chain/call-input.ts'
import {
  accountOverrides,
  headerOverrides,
  checkBlockOverrides,
  type RawBlockOverrides,
} from './overrides.ts'
import { type CallObject, transactionArgs } from './call-object.ts'
import { cannotUnmarshal, goKind } from './geth-hex.ts'
import {
  fieldName,
  fieldNames,
  isPlainObject,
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
  return {
    ...raw,
    blocks: raw.blocks.map((each) => ({ ...each, block: supportedBlock(each.block) })),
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
  const is = { TraceTransfers: false, Validation: false, ReturnFullTransactions: false }
  const json = objectOf(value, { index, type: 'ethapi.simOpts' }, state)
  for (const [name, given] of structFields(json ?? {}, REQUEST)) {
    const location = { index, field: fieldName('simOpts', name, { index }) }
    if (name === 'BlockStateCalls')
      blocks = structList(given, { location, type: 'ethapi.simBlock', state }, (one) =>
        blockOfCalls(one, location, state),
      )
    else if (typeof given === 'boolean') is[name] = given
    else if (given !== null) state.error ??= cannotUnmarshal(goKind(given), { ...location, type: 'bool' })
  }
  return {
    blocks,
    traceTransfers: is.TraceTransfers,
    validation: is.Validation,
    fullTransactions: is.ReturnFullTransactions,
  }
}

function blockOfCalls(json: object, outer: StructLocation, state: DecodeState): RawBlockOfCalls {
  const out: { -readonly [Name in keyof RawBlockOfCalls]: RawBlockOfCalls[Name] } = {
    block: {},
    state: new Map(),
    calls: [],
  }
  for (const [name, given] of structFields(json, BLOCK)) {
    const location = { index: outer.index, field: fieldName('simBlock', name, outer) }
    if (name === 'Calls')
      out.calls = structList(given, { location, type: 'ethapi.TransactionArgs', state }, (one) =>
        transactionArgs(one, location, state),
      )
    else if (name === 'BlockOverrides')
      out.block = given === null ? {} : headerOverrides(given, location, state)
    else out.state = given === null ? new Map() : accountOverrides(given, location, state)
  }
  return out
}

/**
 * Decodes a list of structs one at a time, so that errors occur in Go's order. As in Go, null is an empty
 * list or struct.
 */
function structList<T>(
  value: unknown,
  {
    location,
    type,
    state,
  }: { readonly location: StructLocation; readonly type: string; readonly state: DecodeState },
  read: (json: object) => T,
): T[] {
  if (value === null) return []
  const list = Array.isArray(value) ? value : listOf(value, { ...location, type: `[]${type}` }, state)
  return (list ?? []).map((one) => {
    if (one !== null && !isPlainObject(one))
      state.error ??= cannotUnmarshal(goKind(one), { ...location, type })
    return read(isPlainObject(one) ? one : {})
  })
}
