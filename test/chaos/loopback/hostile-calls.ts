/**
 * Generates calls for the fault `hostile` from the method table, so a new method is attacked without
 * a change here. Parameters have valid types and extreme values, which gets them past the decoders.
 */
import type { Prng } from '#base/lib/prng.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { type Signature, signatureOf, type TypeName } from '#ethereum/rpc/methods/signature.ts'
import { HOLDERS, TOKEN } from '#test/e2e/clients/token-chain.ts'

export interface HostileCall {
  readonly method: string
  readonly params: unknown[]
}

export interface HostileCalls {
  /** Returns a cheap call of a random method. */
  any(): HostileCall
  /** Returns a call whose code consumes as much gas, memory or response size as it can. */
  bomb(): HostileCall
  subscription(): HostileCall
}

const BOMBS = Object.values({
  callsItself: '0x5f5f5f5f5f305af1',
  callsItselfTwice: '0x5f5f5f5f5f305af15f5f5f5f5f305af1',
  burnsGas: '0x5b5f56',
  growsMemory: '0x5b5f5961800001525f56',
  growsMemoryInEachFrame: '0x5f62040000525f5f5f5f5f305af1',
  callsWidely: '0x5b5f5f5f5f335afa505f56',
  callsWithLongInput: '0x5b5f5f620100005f335afa505f56',
  logsUntilTheEnd: '0x5b5f5fa05a61ffff105f57',
  writesSlots: '0x5b5a5a555a61ffff105f57',
  returnsMegabytes: '0x622000005ff3',
})
const WORD = `0x${'11'.repeat(32)}`
const TRACERS: readonly object[] = [
  {},
  { enableMemory: true, enableReturnData: true },
  { tracer: 'callTracer', tracerConfig: { withLog: true } },
  { tracer: 'flatCallTracer' },
  { tracer: 'prestateTracer', tracerConfig: { diffMode: true } },
  { tracer: '4byteTracer' },
  { tracer: 'erc7562Tracer', tracerConfig: { withLog: true, ignoredOpcodes: [] } },
  { tracer: 'keccak256PreimageTracer' },
  { tracer: 'muxTracer', tracerConfig: { callTracer: {}, prestateTracer: {} } },
]
const SIGNATURES = Object.entries(METHODS).map(([method, entry]) => ({ method, ...signatureOf(entry) }))
const RUNNING_CODE = SIGNATURES.filter(({ params }) =>
  params.some(({ name }) => ['bundles', 'call', 'calls', 'simulation'].includes(name)),
)

/** Value generators, looked up by parameter name and then by type. */
type Generators = Partial<Record<string, () => unknown>>

/**
 * Creates the call generator.
 *
 * @param hashes hashes of existing blocks and transactions
 */
export function createHostileCalls(prng: Prng, hashes: readonly string[]): HostileCalls {
  const { pick } = prng
  const some = (make: () => unknown): unknown[] =>
    Array.from({ length: prng.chance(0.003) ? pick([1_000, 1_001]) : prng.between(0, 3) }, make)
  const address = () => pick([...HOLDERS, TOKEN, `0x${prng.between(0, 8).toString().padStart(40, '0')}`])
  const quantity = () => `0x${pick(['0', '1', '5208', ...[8, 14, 16, 17, 64].map((n) => 'f'.repeat(n))])}`
  const number = () =>
    pick(['latest', 'latest', 'safe', 'finalized', 'earliest', '0x1', '0x7fffffffffffffff'])
  const hash = () => pick([WORD, pick(hashes)])
  const bytes = () => pick(['0x', '0x00', `0x02${'00'.repeat(100)}`, `0x${'ff'.repeat(2_000)}`])
  const criteria = () => ({ address: some(address), topics: [some(hash), null] })
  const call = () => ({
    from: address(),
    to: address(),
    data: bytes(),
    [pick(['gas', 'value', 'nonce', 'gasPrice', 'maxFeePerGas', 'maxFeePerBlobGas', 'chainId'])]: quantity(),
  })
  const overrides = () => ({ [address()]: { [pick(['balance', 'nonce'])]: quantity() } })
  const blockOverrides = () => ({ [pick(['number', 'time', 'gasLimit', 'baseFeePerGas'])]: quantity() })
  const types = () => ['trace', 'stateDiff', 'vmTrace'].filter(() => prng.chance(0.5))
  const byType = {
    address,
    quantity,
    number,
    hash,
    bytes,
    call,
    slot: quantity,
    stateContext: () => ({ blockNumber: number(), transactionIndex: pick([-1, 0, 1, 1e15]) }),
    text: bytes,
    object: () => ({}),
    block: () => pick([number(), number(), hash(), { blockHash: hash(), requireCanonical: true }]),
    boolean: () => prng.chance(0.5),
    decimal: () => pick([0, 1, 50, 100, 1e15]),
    filter: () => ({ fromBlock: number(), toBlock: number(), ...criteria() }),
    stateFilter: () => ({ fromBlock: number(), toBlock: number(), address: some(address) }),
    traceFilter: () => ({ fromBlock: 'latest', toBlock: number(), toAddress: some(address) }),
  } satisfies Record<TypeName & Uncapitalize<TypeName>, () => unknown>
  const around = (called: () => unknown): Generators => ({
    call: called,
    types,
    options: () => pick(TRACERS),
    calls: () => [called(), called()].map((one) => [one, types()]),
    bundles: () => [{ transactions: [called(), called()] }],
    simulation: () => ({ blockStateCalls: [{ calls: [called(), called()] }], traceTransfers: true }),
  })
  const fill = ({ method, params }: Signature & { method: string }, byName: Generators): HostileCall => ({
    method,
    params: params.map(({ name, type, isList }) => {
      const make = (byType as Generators)[type] ?? byType.object
      return byName[name]?.() ?? (isList ? some(make) : make())
    }),
  })
  const ordinary = { ...around(call), overrides, blockOverrides }
  const bombs = {
    ...around(() => ({ from: HOLDERS[0], data: deployAndCall(pick(BOMBS)) })),
    block: () => 'latest',
    stateContext: () => null,
  }
  return {
    any: () => fill(pick(SIGNATURES), ordinary),
    bomb: () => fill(pick(RUNNING_CODE), bombs),
    subscription() {
      const block = `${prng.between(0, 5)}${hash()}`
      const cursor = pick([
        undefined,
        undefined,
        true,
        prng.chance(0.01) ? `1-1-1-0-${block}-${block}-${block}` : 'x',
      ])
      const params = pick<unknown[]>([
        ['newHeads'],
        ['logs', { ...criteria(), cursor }],
        ['logs', { cursor }],
        ['stateChanges', { address: some(address), cursor }],
        ['transactionReceipts', { transactionHashes: [WORD, ...some(hash)], cursor }],
        prng.chance(0.1) ? ['newPendingTransactions', prng.chance(0.5)] : ['syncing'],
      ])
      return { method: 'eth_subscribe', params }
    },
  }
}

/**
 * Returns creation code that deploys a contract, calls it with all gas, and reverts with its output if there
 * is any. It needs no state override, so it works with every method that takes a call.
 *
 * @param code at most 24 bytes
 */
function deployAndCall(code: string): string {
  const byte = (n: number): string => n.toString(16).padStart(2, '0')
  /** Leaves the length and the offset on the stack. */
  const inMemory = (hex: string): string =>
    `${byte(0x5f + hex.length / 2)}${hex}5f5260${byte(hex.length / 2)}60${byte(32 - hex.length / 2)}`
  const called = `5f5f5f5f5f${inMemory(`${inMemory(code.slice(2))}f3`)}5ff05af1`
  return `0x${called}3d60${byte(called.length / 2 + 5)}57005b3d5f5f3e3d5ffd`
}
