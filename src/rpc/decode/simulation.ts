/** Decodes the request of `eth_simulateV1` (geth's `simOpts`). */
import type { HeaderOverrides, StateOverrides } from '#chain/call-input.ts'
import { accountOverrides, headerOverrides, supported, type WrittenBlock } from './overrides.ts'
import { type CallObject, transactionArgs } from './call-object.ts'
import { cannot, goKind } from './geth-hex.ts'
import {
  fieldName,
  fieldNames,
  isPlainObject,
  listOf,
  objectOf,
  reading,
  type Remembered,
  structFields,
  type StructPlace,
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

type WrittenCalls = Omit<BlockOfCalls, 'block'> & { readonly block: WrittenBlock }

const REQUEST = fieldNames('BlockStateCalls', 'TraceTransfers', 'Validation', 'ReturnFullTransactions')
const BLOCK = fieldNames('BlockOverrides', 'StateOverrides', 'Calls')

/**
 * Decodes parameter `index` as the blocks and options of `eth_simulateV1`.
 *
 * @throws RpcFailure
 */
export function simulationRequest(value: unknown, index: number): SimulationRequest {
  const written = reading((remembered) => requestFields(value, index, remembered))
  return {
    ...written,
    blocks: written.blocks.map((each) => ({ ...each, block: supportedBlock(each.block) })),
  }
}

/**
 * Range-checks block overrides, clamping the block number: no simulation gets beyond 2^53, so the exact value
 * does not matter.
 */
function supportedBlock(block: WrittenBlock): HeaderOverrides {
  const { number } = block
  const highest = BigInt(Number.MAX_SAFE_INTEGER)
  return supported(number === undefined || number <= highest ? block : { ...block, number: highest })
}

function requestFields(
  value: unknown,
  index: number,
  remembered: Remembered,
): Omit<SimulationRequest, 'blocks'> & { readonly blocks: readonly WrittenCalls[] } {
  let blocks: readonly WrittenCalls[] = []
  const is = { TraceTransfers: false, Validation: false, ReturnFullTransactions: false }
  const json = objectOf(value, { index, type: 'ethapi.simOpts' }, remembered)
  for (const [name, given] of structFields(json ?? {}, REQUEST)) {
    const place = { index, field: fieldName('simOpts', name, { index }) }
    if (name === 'BlockStateCalls')
      blocks = structList(given, { place, type: 'ethapi.simBlock', remembered }, (one) =>
        blockOfCalls(one, place, remembered),
      )
    else if (typeof given === 'boolean') is[name] = given
    else if (given !== null) remembered.error ??= cannot(goKind(given), { ...place, type: 'bool' })
  }
  return {
    blocks,
    traceTransfers: is.TraceTransfers,
    validation: is.Validation,
    fullTransactions: is.ReturnFullTransactions,
  }
}

function blockOfCalls(json: object, outer: StructPlace, remembered: Remembered): WrittenCalls {
  const out: { -readonly [Name in keyof WrittenCalls]: WrittenCalls[Name] } = {
    block: {},
    state: new Map(),
    calls: [],
  }
  for (const [name, given] of structFields(json, BLOCK)) {
    const place = { index: outer.index, field: fieldName('simBlock', name, outer) }
    if (name === 'Calls')
      out.calls = structList(given, { place, type: 'ethapi.TransactionArgs', remembered }, (one) =>
        transactionArgs(one, place, remembered),
      )
    else if (name === 'BlockOverrides')
      out.block = given === null ? {} : headerOverrides(given, place, remembered)
    else out.state = given === null ? new Map() : accountOverrides(given, place, remembered)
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
    place,
    type,
    remembered,
  }: { readonly place: StructPlace; readonly type: string; readonly remembered: Remembered },
  read: (json: object) => T,
): T[] {
  if (value === null) return []
  const list = Array.isArray(value) ? value : listOf(value, { ...place, type: `[]${type}` }, remembered)
  return (list ?? []).map((one) => {
    if (one !== null && !isPlainObject(one)) remembered.error ??= cannot(goKind(one), { ...place, type })
    return read(isPlainObject(one) ? one : {})
  })
}
