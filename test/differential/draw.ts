/**
 * Generators of random, well-formed JSON-RPC parameters. Some of the values exist on the chain, and others do
 * not.
 */
import { toHex } from '#base/lib/bytes.ts'
import type { Prng } from '#base/lib/prng.ts'
import { CLIENT_TRACERS, REPLICA_TRACERS } from '#ethereum/rpc/pass-through/table.ts'
import type { Facts } from './facts.ts'
import { Fields, fields, Raw } from './json-text.ts'
import { drawTracedPrograms } from './traced-programs.ts'

/** The sources that parameters are drawn from. */
export interface DrawContext {
  readonly prng: Prng
  readonly facts: Facts
}
export type Draw = (context: DrawContext) => unknown

const TAGS = ['latest', 'safe', 'finalized', 'earliest', 'pending']
/** Opcodes that end, compute or read the environment, and some invalid ones. */
const OPCODES = [...Array(0x20).keys(), 0x30, 0x31, 0x32, 0x33, 0x34, 0x35, 0x36, 0x37, 0x38, 0x39, 0x3a, 0x3b, 0x3d, 0x3e, 0x3f, 0x40, 0x41, 0x42, 0x43, 0x44, 0x45, 0x46, 0x47, 0x48, 0x49, 0x4a, 0x4b, 0x50, 0x51, 0x52, 0x53, 0x54, 0x55, 0x57, 0x58, 0x59, 0x5a, 0x5b, 0x5c, 0x5d, 0x5e, 0x5f, 0x60, 0x60, 0x61, 0x80, 0x81, 0x90, 0xa0, 0xa1, 0xa7, 0xe0, 0xe6, 0xe7, 0xe8, 0xf0, 0xf1, 0xf3, 0xf4, 0xf5, 0xfa, 0xfd, 0xfe, 0xff] // biome-ignore format: one table
/** Fills the stack, so that most programs get past their first instruction. */
const PUSHES = '6001600260036020600560016000600760ff'

export const quantity = (value: number | bigint): string => `0x${value.toString(16)}`
const word = (value: number | bigint): string => `0x${value.toString(16).padStart(64, '0')}`
const oneOf =
  (...draws: readonly Draw[]): Draw =>
  (context) =>
    context.prng.pick(draws)(context)
const sometimes =
  (probability: number, draw: Draw): Draw =>
  (context) =>
    context.prng.chance(probability) ? draw(context) : undefined
const listOf =
  (draw: Draw, max: number): Draw =>
  (context) =>
    Array.from({ length: context.prng.between(0, max) }, () => draw(context))

export const address: Draw = ({ prng, facts }) => {
  const drawn = prng.unit()
  if (drawn < 0.75) return prng.pick(facts.addresses)
  if (drawn < 0.85) return `0x${prng.between(0, 0x12).toString(16).padStart(40, '0')}`
  const other = toHex(prng.bytes(20))
  if (drawn < 0.95) return other
  return prng.chance(0.5) ? other.toUpperCase().replace('X', 'x') : other.replace('x', 'X')
}
export const hash: Draw = ({ prng, facts }) => {
  const drawn = prng.unit()
  if (drawn < 0.85) return prng.pick(facts.blocks)
  return drawn < 0.92 && facts.sides.length > 0 ? prng.pick(facts.sides) : toHex(prng.bytes(32))
}
export const transaction: Draw = ({ prng, facts }) =>
  prng.chance(0.85) ? prng.pick(facts.transactions) : toHex(prng.bytes(32))
export const rawBlock: Draw = (context) =>
  context.facts.rawBlocks === undefined ? bytes(context) : context.prng.pick(context.facts.rawBlocks)
export const blockNumber: Draw = ({ prng, facts }) => {
  const head = facts.blocks.length - 1
  const beyond = [head + 1, head + 1_000, 2 ** 40, 2n ** 63n - 1n, 2n ** 63n, 2n ** 64n]
  return quantity(prng.chance(0.9) ? prng.between(0, head) : prng.pick(beyond))
}
export const numberOrTag: Draw = ({ prng, facts }) =>
  prng.chance(0.5) ? prng.pick(TAGS) : blockNumber({ prng, facts })
const eip1898: Draw = (context) => {
  const canonical = context.prng.pick([undefined, undefined, true, false, null])
  return context.prng.chance(0.5)
    ? fields({ blockHash: hash(context), requireCanonical: canonical })
    : fields({ blockNumber: numberOrTag(context), requireCanonical: canonical })
}
export const blockSelector: Draw = oneOf(numberOrTag, numberOrTag, numberOrTag, hash, eip1898)

/** Some of geth's debug methods take a JSON number. Drover rounds those above 2^53. */
export const decimalBlockNumber: Draw = (context) =>
  Math.min(Number(blockNumber(context)), Number.MAX_SAFE_INTEGER)
export const smallNumber: Draw = ({ prng }) => prng.between(0, 4)
/** The hashed key at which a range of accounts or slots starts. */
export const rangeStart: Draw = ({ prng }) => toHex(prng.bytes(prng.pick([0, 0, 1, 32])))
/** The key of a header's number in geth's database. */
export const databaseKey: Draw = (context) => `0x48${String(hash(context)).slice(2)}`

export const boolean: Draw = ({ prng }) => prng.chance(0.5)
export const index: Draw = ({ prng }) =>
  quantity(prng.chance(0.8) ? prng.between(0, 9) : prng.pick([2n ** 31n, 2n ** 63n, 2n ** 64n - 1n]))
export const storageKey: Draw = ({ prng }) =>
  prng.pick([
    () => quantity(prng.between(0, 9)),
    () => word(prng.between(0, 9)),
    () => toHex(prng.bytes(32)),
    () => toHex(prng.bytes(prng.between(0, 33))),
    () => String(prng.between(0, 99)),
    () => '',
  ])()
export const storageKeys: Draw = (context) => listOf(storageKey, 3)(context)
const slot: Draw = ({ prng }) => (prng.chance(0.8) ? word(prng.between(0, 9)) : toHex(prng.bytes(32)))
export const slotsByAddress: Draw = (context) =>
  new Fields(
    Array.from(
      { length: context.prng.between(0, 3) },
      () => [String(address(context)), listOf(slot, 3)(context)] as const,
    ),
  )
/** Bytes that no transaction pool accepts. A request that changes the node could not be repeated. */
export const notATransaction: Draw = ({ prng }) =>
  toHex(Uint8Array.of(prng.between(0, 0xff), ...prng.bytes(prng.between(0, 40))))
export const timeoutMs: Draw = ({ prng }) => prng.between(0, 100)
export const bytes: Draw = ({ prng }) => toHex(prng.bytes(prng.between(0, 40)))

const wei: Draw = ({ prng }) =>
  quantity(
    prng.pick([
      0n,
      1n,
      7n,
      10n ** 9n,
      2n * 10n ** 9n,
      10n ** 18n,
      10n ** 27n,
      2n ** 255n,
      BigInt(prng.between(0, 1e9)),
    ]),
  )
const gas: Draw = ({ prng }) =>
  quantity(
    prng.pick([
      0,
      20_999,
      21_000,
      21_500,
      30_000,
      60_000,
      100_000,
      1_000_000,
      50_000_001,
      2 ** 40,
      2n ** 64n - 1n,
    ]),
  )
const input: Draw = ({ prng, facts }) =>
  prng.chance(0.7) && facts.callData.length > 0
    ? prng.pick(facts.callData)
    : toHex(prng.bytes(prng.between(0, 70)))
export const target: Draw = ({ prng, facts }) =>
  prng.chance(0.7) ? prng.pick(facts.contracts) : address({ prng, facts })
const accessList: Draw = listOf(
  (context) => fields({ address: address(context), storageKeys: listOf(slot, 2)(context) }),
  2,
)
const authorization: Draw = (context) =>
  fields({
    chainId: quantity(context.prng.pick([0, 1, 1_337])),
    address: address(context),
    nonce: quantity(context.prng.between(0, 3)),
    yParity: quantity(context.prng.pick([0, 0, 1, 1, 1, 2, 255, 256])),
    r: wei(context),
    s: wei(context),
  })
const blobHash: Draw = ({ prng }) => `0x${prng.chance(0.8) ? '01' : '02'}${toHex(prng.bytes(31)).slice(2)}`

export const callObject: Draw = (context) => {
  const rare = (draw: Draw): unknown => sometimes(0.04, draw)(context)
  return fields({
    from: sometimes(0.6, address)(context),
    to: sometimes(0.95, target)(context),
    input: sometimes(0.6, input)(context),
    data: sometimes(0.2, input)(context),
    value: sometimes(0.25, wei)(context),
    gas: sometimes(0.25, gas)(context),
    gasPrice: sometimes(0.08, wei)(context),
    maxFeePerGas: sometimes(0.08, wei)(context),
    maxPriorityFeePerGas: sometimes(0.08, wei)(context),
    nonce: rare(index),
    chainId: rare(({ prng }) => quantity(prng.pick([1, 1_337]))),
    accessList: sometimes(0.08, accessList)(context),
    maxFeePerBlobGas: rare(wei),
    blobVersionedHashes: rare(listOf(blobHash, 3)),
    authorizationList: rare(listOf(authorization, 2)),
    more: rare(() => 1),
  })
}
/** Generates a transaction to fill in. Most include the nonce, which a replica needs. */
export const toFill: Draw = (context) => {
  const { entries } = callObject(context) as Fields
  return new Fields(
    context.prng.chance(0.8) ? [...entries, ['nonce', quantity(context.prng.between(0, 9))]] : entries,
  )
}
const program: Draw = ({ prng }) =>
  `0x${PUSHES}${Array.from({ length: prng.between(0, 24) }, () => prng.pick(OPCODES).toString(16).padStart(2, '0')).join('')}`
/** PUSH4 gas, GAS LT 11 JUMPI STOP, JUMPDEST 0 0 REVERT: reverts if less gas is left. */
const gasGuardCode: Draw = ({ prng }) =>
  `0x63${prng.between(1e6, 6e7).toString(16).padStart(8, '0')}5a10600b57005b5f5ffd`
/** 100 11 0 CODECOPY, 100 0 REVERT: reverts with an Error(string) of 32 bytes that are rarely valid UTF-8. */
const revertingCode: Draw = ({ prng }) =>
  `0x6064600b5f3960645ffd0008c379a0${word(32).slice(2)}${word(32).slice(2)}${toHex(prng.bytes(32)).slice(2)}`
const slots: Draw = (context) =>
  new Fields(
    Array.from({ length: context.prng.between(0, 2) }, () => [String(slot(context)), slot(context)] as const),
  )
/** Rarely adds a key that names no field, or that may repeat one in another case. Only eth_simulateV1 rejects these. */
const strayKey = ({ prng }: DrawContext, repeated: string): Readonly<Record<string, unknown>> =>
  prng.chance(0.02) ? { [prng.pick(['more', repeated])]: null } : {}
const accountOverride: Draw = (context) =>
  fields({
    balance: sometimes(0.4, wei)(context),
    nonce: sometimes(0.3, index)(context),
    code: sometimes(0.5, oneOf(program, bytes))(context),
    state: sometimes(0.15, slots)(context),
    stateDiff: sometimes(0.25, slots)(context),
    movePrecompileToAddress: sometimes(0.05, address)(context),
    ...strayKey(context, 'Balance'),
  })
const precompile: Draw = ({ prng }) => `0x${prng.between(1, 0x12).toString(16).padStart(40, '0')}`
const overridden: Draw = (context) => (context.prng.chance(0.1) ? precompile(context) : target(context))
export const stateOverrides: Draw = (context) =>
  new Fields(
    Array.from(
      { length: context.prng.between(0, 2) },
      () => [String(overridden(context)), accountOverride(context)] as const,
    ),
  )
/** Generates the parameters of a call to unusual bytecode. */
export const unusualCall = (context: DrawContext): readonly unknown[] => {
  const to = String(target(context))
  const code = oneOf(gasGuardCode, revertingCode)(context)
  return [fields({ to, gas: sometimes(0.3, gas)(context) }), 'latest', new Fields([[to, fields({ code })]])]
}
export const blockOverrides: Draw = (context) => {
  const rare = (draw: Draw): unknown => sometimes(0.25, draw)(context)
  const small: Draw = ({ prng }) => quantity(prng.between(0, 2 ** 40))
  return fields({
    number: rare(small),
    time: rare(small),
    gasLimit: rare(gas),
    feeRecipient: rare(address),
    prevRandao: rare(slot),
    baseFeePerGas: rare(wei),
    blobBaseFee: rare(wei),
    difficulty: rare(small),
    withdrawals: context.prng.chance(0.02) ? [] : undefined,
    beaconRoot: context.prng.chance(0.02) ? slot(context) : undefined,
  })
}

type Tracers = readonly string[]
const TRACERS: Tracers = REPLICA_TRACERS.filter((name) => name !== 'muxTracer')
/** geth's versions of these are not robust, so they get only mined transactions and the contracts of traced-programs.ts. */
const INSTRUCTION_TRACERS: Tracers = ['erc7562Tracer', 'keccak256PreimageTracer']
const ANY_CODE_TRACERS = TRACERS.filter((name) => !INSTRUCTION_TRACERS.includes(name))
const GETH_TRACERS = [...CLIENT_TRACERS].filter(([, { clients }]) => clients.includes('geth'))
/** Their results depend on the steps, the call frames, the block, the state and the options. The last one throws. */
const SCRIPTS = [
  '{ops:[],step(log){if(this.ops.length<50)this.ops.push(log.op.toString())},fault(){},result(){return this.ops}}',
  '{to:[],enter(frame){this.to.push(toHex(frame.getTo()))},exit(){},fault(){},result(){return this.to}}',
  '{fault(){},result(ctx,db){return [ctx.block,ctx.gasUsed,db.getBalance(ctx.from).toString()]}}',
  '{setup(config){this.config=JSON.parse(config)},fault(){},result(){return [this.config,2**60,"<&>"]}}',
  '{fault(){},result(){throw new Error("no result")}}',
]
const FORWARDED_TRACERS = [...GETH_TRACERS.map(([name]) => name), ...SCRIPTS]
const TRACER_OPTIONS = [
  'onlyTopCall', 'withLog', 'convertParityErrors', 'includePrecompiles', 'diffMode', 'disableCode', 'disableStorage', 'includeEmpty',
  'trace', 'stateDiff', 'vmTrace',
] // biome-ignore format: one table
/** Includes GAS, which cannot be ignored, and a quantity of more than one byte. */
const ignoredOpcode: Draw = ({ prng }) => quantity(prng.pick([0, 0x20, 0x50, 0x54, 0x5a, 0x60, 0xf1, 0x155]))
const tracerOptions: Draw = (context) =>
  fields({
    ...Object.fromEntries(TRACER_OPTIONS.map((name) => [name, context.prng.chance(0.2) ? true : undefined])),
    ignoredOpcodes: sometimes(0.3, listOf(ignoredOpcode, 3))(context),
  })
const muxOptions = (context: DrawContext, tracers: Tracers): Fields =>
  new Fields(
    tracers.filter(() => context.prng.chance(0.4)).map((name) => [name, tracerOptions(context)] as const),
  )
const traceFields = (context: DrawContext, tracers: Tracers): Readonly<Record<string, unknown>> => {
  const { prng } = context
  const step = {
    disableStack: boolean,
    enableMemory: boolean,
    enableReturnData: boolean,
    disableStorage: boolean,
  }
  const steps = Object.fromEntries(
    Object.entries(step).map(([name, draw]) => [name, sometimes(0.3, draw)(context)]),
  )
  if (context.facts.forwards === 'all' && prng.chance(0.7))
    return nestedTracer(context, prng.pick(FORWARDED_TRACERS), ANY_CODE_TRACERS)
  if (prng.chance(0.4)) return { ...steps, limit: prng.chance(0.2) ? prng.between(-1, 5_000) : undefined }
  if (prng.chance(0.15)) return { tracer: 'muxTracer', tracerConfig: muxOptions(context, tracers) }
  return { tracer: prng.pick(tracers), tracerConfig: sometimes(0.7, tracerOptions)(context) }
}
/** Selects a tracer by itself, or with some of `beside` inside one or two levels of muxTracer. */
const nestedTracer = (
  context: DrawContext,
  tracer: string,
  beside: Tracers,
): Readonly<Record<string, unknown>> => {
  let selected = { tracer, tracerConfig: sometimes(0.5, tracerOptions)(context) }
  for (let depth = context.prng.pick([0, 0, 0, 1, 1, 2]); depth > 0; depth--) {
    const own = [selected.tracer, selected.tracerConfig ?? {}] as const
    const others = muxOptions(context, beside).entries.filter(([name]) => name !== selected.tracer)
    selected = { tracer: 'muxTracer', tracerConfig: new Fields([...others, own]) }
  }
  return selected
}
/** Generates the options for a trace of mined transactions. */
export const traceConfig: Draw = (context) => fields(traceFields(context, TRACERS))
/** Generates the options for a trace of any call, without overrides. */
export const plainTraceCallConfig: Draw = (context) => fields(traceFields(context, ANY_CODE_TRACERS))
export const traceCallConfig: Draw = (context) =>
  fields({
    ...traceFields(context, ANY_CODE_TRACERS),
    stateOverrides: sometimes(0.3, stateOverrides)(context),
    blockOverrides: sometimes(0.2, blockOverrides)(context),
    txIndex: sometimes(0.1, index)(context),
  })
/** Generates the parameters of a trace that follows single instructions, over contracts that are made for it. */
export const instructionTrace = (context: DrawContext): readonly unknown[] => {
  const { call, stateOverrides } = drawTracedPrograms(context)
  const tracer = context.prng.chance(0.8) ? 'erc7562Tracer' : 'keccak256PreimageTracer'
  return [call, 'latest', fields({ ...nestedTracer(context, tracer, TRACERS), stateOverrides })]
}

export const traceTypes: Draw = ({ prng }) => [
  ...['trace', 'stateDiff', 'vmTrace'].filter(() => prng.chance(0.6)),
  ...(prng.chance(0.03) ? [prng.pick(['trace', 'Trace'])] : []),
]
export const traceAddress: Draw = listOf(({ prng }) => quantity(prng.pick([0, 0, 0, 1, 2])), 2)
export const signedTransaction: Draw = (context) =>
  context.facts.rawTransactions?.length ? context.prng.pick(context.facts.rawTransactions) : bytes(context)
/** Only trace_* reads the `type` of a call. */
export const tracedCall: Draw = (context) => {
  const { entries } = callObject(context) as Fields
  const type = context.prng.pick(['0x0', '0x2', '0x04', '0x5', '0x002', '2'])
  return new Fields(context.prng.chance(0.08) ? [...entries, ['type', type]] : entries)
}
export const tracedCalls: Draw = listOf((context) => [tracedCall(context), traceTypes(context)], 3)
/** Generates the parameters of `trace_call` or `trace_callMany` for nested contracts or for random instructions. */
export const programTrace = (context: DrawContext, method: string): readonly unknown[] => {
  const to = String(target(context))
  const { call, stateOverrides } = context.prng.chance(0.7)
    ? drawTracedPrograms(context)
    : {
        call: fields({ to, gas: quantity(context.prng.pick([21_030, 100_000, 400_000])) }),
        stateOverrides: new Fields([[to, fields({ code: program(context) })]]),
      }
  const traced = () => [call, traceTypes(context)]
  return [...(method === 'trace_call' ? traced() : [[traced(), traced()]]), 'latest', stateOverrides]
}
export const traceFilter: Draw = (context) => {
  const { prng, facts } = context
  const first = Math.max(0, facts.blocks.length - 1 - prng.between(0, 40))
  const blocks = prng.pick([
    () => ({ fromBlock: quantity(first), toBlock: quantity(first + prng.between(0, 4)) }),
    () => ({
      fromBlock: sometimes(0.7, numberOrTag)(context),
      toBlock: sometimes(0.7, numberOrTag)(context),
    }),
    () => ({ blockHash: hash(context), toBlock: sometimes(0.1, numberOrTag)(context) }),
  ])()
  return fields({
    ...blocks,
    fromAddress: sometimes(0.4, listOf(address, 12))(context),
    toAddress: sometimes(0.4, listOf(target, 12))(context),
    mode: prng.pick([undefined, undefined, 'union', 'intersection']),
    after: sometimes(0.3, smallNumber)(context),
    count: sometimes(0.5, () => prng.pick([0, 1, 5, 5, 20, 10_000, 10_001]))(context),
  })
}

const topic: Draw = ({ prng, facts }) =>
  prng.chance(0.8) && facts.topics.length > 0 ? prng.pick(facts.topics) : toHex(prng.bytes(32))
export const logFilter: Draw = (context) =>
  context.prng.chance(0.3)
    ? fields({
        blockHash: hash(context),
        address: filterAddress(context),
        topics: filterTopics(context),
        ...(context.prng.chance(0.1) && { fromBlock: numberOrTag(context) }),
      })
    : fields({
        fromBlock: sometimes(0.8, numberOrTag)(context),
        toBlock: sometimes(0.8, numberOrTag)(context),
        address: filterAddress(context),
        topics: filterTopics(context),
      })
const filterAddress: Draw = sometimes(0.5, oneOf(target, listOf(target, 3)))
const filterTopics: Draw = sometimes(
  0.6,
  listOf(
    oneOf(
      topic,
      () => null,
      listOf(topic, 3),
      listOf(
        oneOf(topic, () => null),
        3,
      ),
    ),
    5,
  ),
)

export const blockCount: Draw = ({ prng }) => {
  const count = prng.chance(0.9) ? prng.between(0, 30) : prng.pick([1_024, 2 ** 40])
  return prng.chance(0.02) ? new Raw('1e1') : prng.pick([quantity(count), count, String(count)])
}
export const percentiles: Draw = ({ prng }) => {
  const drawn = Array.from({ length: prng.between(0, 5) }, () =>
    prng.pick([0, 1, 25, 50, 99.5, 100, 33.3333333, prng.between(0, 1_000) / 7]),
  )
  return prng.chance(0.8) ? [...new Set(drawn)].sort((a, b) => a - b) : drawn
}

const withdrawal: Draw = (context) =>
  fields({
    index: sometimes(0.9, index)(context),
    validatorIndex: sometimes(0.9, index)(context),
    address: sometimes(0.9, address)(context),
    amount: sometimes(0.9, ({ prng }) => quantity(prng.pick([0, 1, 1e9])))(context),
  })
/** Generates a block for eth_simulateV1. Numbers and timestamps mostly ascend from those of the head. */
const simulatedBlock: Draw = (context) => {
  const { prng, facts } = context
  const rare = (draw: Draw): unknown => sometimes(0.15, draw)(context)
  const next: Draw = () => quantity(facts.blocks.length - 1 + prng.between(0, 6))
  return fields({
    blockOverrides: fields({
      number: sometimes(0.08, next)(context),
      time: sometimes(0.08, () => quantity(prng.between(2 ** 30, 2 ** 34)))(context),
      gasLimit: sometimes(0.05, gas)(context),
      feeRecipient: rare(address),
      prevRandao: rare(slot),
      baseFeePerGas: rare(({ prng }) => quantity(prng.pick([0, 1, 7, 1e9]))),
      blobBaseFee: rare(({ prng }) => quantity(prng.pick([0, 1, 7]))),
      difficulty: sometimes(0.03, ({ prng }) => quantity(prng.between(0, 9)))(context),
      beaconRoot: rare(slot),
      withdrawals: rare(listOf(withdrawal, 3)),
      ...strayKey(context, 'FEERECIPIENT'),
    }),
    stateOverrides: sometimes(0.5, stateOverrides)(context),
    calls: sometimes(0.95, listOf(callObject, 4))(context),
  })
}
const RELAY = `0x${'c2'.repeat(20)}`
/** Logs, and reverts if it has call data. Otherwise it calls itself with call data, and logs again. */
const RELAY_CODE = '0x5f5fa0366015575f5f60015f5f305af15f5fa000005b5f5ffd'
/**
 * Generates a block of similar calls from few senders. Their unsigned transactions often have the same hash,
 * some of their logs are reverted, and a sender's nonce may reach its maximum.
 */
const repetitiveBlock: Draw = (context) => {
  const { prng } = context
  const senders = ['a1', 'a2'].map((byte) => `0x${byte.repeat(20)}`)
  const nonce = quantity(prng.pick([0n, 0n, 0n, 2n ** 64n - 3n]))
  const call: Draw = () =>
    fields({
      from: prng.pick(senders),
      to: RELAY,
      gas: '0x100000',
      input: prng.pick(['0x', '0x', '0x01']),
      value: prng.pick(['0x0', '0x1']),
      gasPrice: prng.pick([undefined, '0x0']),
      accessList: prng.pick([undefined, []]),
    })
  return fields({
    stateOverrides: new Fields([
      [RELAY, fields({ code: RELAY_CODE })],
      ...senders.map((sender) => [sender, fields({ balance: '0xffff', nonce })] as const),
    ]),
    calls: listOf(call, 6)(context),
  })
}
export const simulation: Draw = (context) =>
  fields({
    blockStateCalls: listOf(context.prng.chance(0.15) ? repetitiveBlock : simulatedBlock, 3)(context),
    traceTransfers: sometimes(0.5, boolean)(context),
    validation: sometimes(0.3, boolean)(context),
    returnFullTransactions: sometimes(0.5, boolean)(context),
  })
