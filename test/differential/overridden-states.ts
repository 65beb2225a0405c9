/**
 * Generates calls on states that only overrides can build: storage where a contract is about to be created, code
 * without a nonce, empty accounts, code at precompiles, chains of delegations, and nonces and balances that
 * overflow. A factory creates contracts, and every program logs and returns what it observes.
 */
import { getContractAddress } from 'viem'
import { code } from '#ethereum/evm/testing/bytecode.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'
import type { Prng } from '#base/lib/prng.ts'
import { type DrawContext, quantity } from './draw.ts'
import { Fields, fields } from './json-text.ts'
import type { Request } from './requests.ts'

// No address has a pattern, so that a call without rules may be served as a portable call.
const SENDER = '0x5b1e90c4a7d3628f04be19c7d5a3f6820e4c9b17'
const FACTORY = '0x7a3c91e05bd2468f1c09e7b3a5d4f6028c1be937'
const LIBRARY = '0x3d8f52a1c6e9047b5f28d1a4c7e0936b2f5a8d41'
const DELEGATOR = '0x92c4e71b08d5a36f4c1e87b2d9503a6f1c8e4b75'
const BYSTANDER = '0x61f8b3d20a7c945e1b86d3f07c2a9e54b8d16f03'
const SYSTEM = '0xfffffffffffffffffffffffffffffffffffffffe'
const PRECOMPILES = [2, 3, 4].map((number) => `0x${String(number).padStart(40, '0')}`)

const NONCE_MAX = 2n ** 64n - 1n
const WORD_MAX = 2n ** 256n - 1n
const NONCES = [0n, 0n, 0n, 1n, NONCE_MAX - 1n, NONCE_MAX]
const BALANCES = [0n, 0n, 1n, 9n, 10n ** 24n, WORD_MAX - 1n, WORD_MAX]
const SLOTS = [0, 1, 2]
/** Enough for a creation and its stores under EIP-8037. */
const GAS = 6_000_000
const INNER_GAS = 600_000
/** Programs keep their observations from this offset on, and the factory its init code below it. */
const OBSERVED_AT = 1_024

/** The accounts and the init code that the calls of one request share. */
interface Scene {
  readonly prng: Prng
  readonly init: Hex
  readonly nonces: { readonly sender: bigint; readonly factory: bigint }
  /** The addresses at which the sender and the factory create their first contracts. */
  readonly created: readonly string[]
  /** A contract of the chain, which has storage of its own. */
  readonly deployed: string
}

const METHODS: Readonly<Record<string, (scene: Scene) => readonly unknown[]>> = {
  eth_call: (scene) => [drawCall(scene), 'latest', drawOverrides(scene), drawBlockOverrides(scene)],
  eth_estimateGas: (scene) => [drawCall(scene), 'latest', drawOverrides(scene)],
  eth_createAccessList: (scene) => [drawCall(scene), 'latest', drawOverrides(scene)],
  eth_simulateV1: (scene) => [drawSimulation(scene), 'latest'],
  debug_traceCall: (scene) => [drawCall(scene), 'latest', drawTraceConfig(scene)],
  trace_callMany: (scene) => [
    repeat(scene.prng.between(1, 4), () => [drawCall(scene), ['trace', 'stateDiff']]),
    'latest',
    drawOverrides(scene),
  ],
}

/** Generates one request. @param only selects the methods whose name contains this text, or all if none does */
export function overriddenRequest({ prng, facts }: DrawContext, only = ''): Request {
  const offered = Object.entries(METHODS).filter(([name]) => !(facts.isOpGeth && name.startsWith('trace_')))
  const selected = offered.filter(([name]) => name.includes(only))
  const [method, drawParams] = prng.pick(selected.length > 0 ? selected : offered)

  const init = drawInit(prng)
  const nonces = { sender: prng.pick(NONCES), factory: prng.pick(NONCES) }
  const created = [
    getContractAddress({ from: SENDER, nonce: nonces.sender }),
    getContractAddress({ from: FACTORY, nonce: nonces.factory }),
    getContractAddress({ opcode: 'CREATE2', from: FACTORY, salt: '0x00', bytecode: init }),
  ].map((address) => address.toLowerCase())
  return { method, params: drawParams({ prng, init, nonces, created, deployed: prng.pick(facts.contracts) }) }
}

function drawCall(scene: Scene): Fields {
  const { prng, init } = scene
  const target = prng.pick([FACTORY, FACTORY, FACTORY, undefined, drawAccount(scene)])
  const isCreating = target === FACTORY || target === undefined
  return fields({
    from: prng.chance(0.9) ? SENDER : prng.pick([SYSTEM, ...scene.created]),
    to: target,
    input: isCreating ? init : prng.pick(['0x', '0x01']),
    value: prng.pick([undefined, undefined, '0x1', '0x2']),
    gas: quantity(GAS),
    gasPrice: prng.chance(0.2) ? quantity(10 ** 11) : undefined,
  })
}

function drawAccount({ prng, created, deployed }: Scene): string {
  const others = [SENDER, LIBRARY, DELEGATOR, BYSTANDER, SYSTEM, deployed, ...PRECOMPILES]
  return prng.pick(prng.chance(0.6) ? created : others)
}

function drawOverrides(scene: Scene): Fields {
  const { prng, nonces, created, deployed } = scene
  const delegate = prng.pick([LIBRARY, LIBRARY, DELEGATOR, BYSTANDER, ...created, ...PRECOMPILES])
  const designator = prng.pick([`0xef0100${delegate.slice(2)}`, `0xef0100${'00'.repeat(20)}`, '0xef0100'])
  const funded = quantity(prng.pick([10n ** 24n, 10n ** 24n, WORD_MAX]))

  return new Fields([
    [SENDER, fields({ nonce: quantity(nonces.sender), balance: funded })],
    [FACTORY, drawAccountOverride(prng, { nonce: quantity(nonces.factory), code: drawFactory(scene) })],
    [LIBRARY, drawAccountOverride(prng, { code: toHex(drawRuntime(prng)) })],
    [DELEGATOR, drawAccountOverride(prng, { code: designator })],
    ...drawOptionalOverrides(prng, [...created, BYSTANDER], 0.8),
    ...drawOptionalOverrides(prng, [deployed, SYSTEM, ...PRECOMPILES], 0.25),
  ])
}

/** Most of these accounts are left without a nonce and code, so that a contract can be created there. */
function drawOptionalOverrides(
  prng: Prng,
  addresses: readonly string[],
  probability: number,
): (readonly [string, Fields])[] {
  return addresses
    .filter(() => prng.chance(probability))
    .map((address) => {
      const nonce = prng.chance(0.3) ? quantity(prng.pick(NONCES)) : undefined
      const runtime = prng.chance(0.2) ? prng.pick(['0x', toHex(drawRuntime(prng))]) : undefined
      return [address, drawAccountOverride(prng, { nonce, code: runtime })]
    })
}

function drawAccountOverride(prng: Prng, given: Readonly<Record<string, unknown>>): Fields {
  const word = (value: number): string => `0x${value.toString(16).padStart(64, '0')}`
  const slots = SLOTS.filter(() => prng.chance(0.7)).map(
    (slot) => [word(slot), word(prng.between(0, 3))] as const,
  )
  return fields({
    ...given,
    balance: prng.chance(0.5) ? quantity(prng.pick(BALANCES)) : undefined,
    ...(prng.chance(0.9) && { [prng.pick(['state', 'stateDiff'])]: new Fields(slots) }),
  })
}

function drawBlockOverrides(scene: Scene): Fields {
  return fields({ feeRecipient: scene.prng.chance(0.3) ? drawAccount(scene) : undefined })
}

function drawTraceConfig(scene: Scene): Fields {
  const tracer = scene.prng.pick([
    {},
    { tracer: 'callTracer', tracerConfig: { withLog: true } },
    { tracer: 'prestateTracer', tracerConfig: { includeEmpty: scene.prng.chance(0.5) } },
    { tracer: 'prestateTracer', tracerConfig: { diffMode: true } },
    { tracer: 'erc7562Tracer' },
  ])
  return fields({
    ...tracer,
    stateOverrides: drawOverrides(scene),
    blockOverrides: drawBlockOverrides(scene),
  })
}

function drawSimulation(scene: Scene): Fields {
  const { prng, created } = scene
  const withdrawal = () => ({
    index: '0x0',
    validatorIndex: '0x0',
    address: drawAccount(scene),
    amount: '0x1',
  })
  const block = (i: number): Fields =>
    fields({
      stateOverrides: i === 0 ? drawOverrides(scene) : new Fields(drawOptionalOverrides(prng, created, 0.2)),
      blockOverrides: new Fields([
        ...drawBlockOverrides(scene).entries,
        ['withdrawals', prng.chance(0.2) ? [withdrawal()] : []],
      ]),
      calls: repeat(prng.between(0, 3), () => drawCall(scene)),
    })
  return fields({ blockStateCalls: repeat(prng.between(1, 3), block), traceTransfers: prng.chance(0.3) })
}

/** Returns code that creates contracts from its call data, and calls and inspects accounts. */
function drawFactory(scene: Scene): Hex {
  const { prng } = scene
  const value = (): number => prng.pick([0, 0, 1, 2])
  const create = (): string => `CALLDATASIZE 0 ${value()} CREATE`
  const create2 = (): string => `0 CALLDATASIZE 0 ${value()} CREATE2`
  const call = (): string => `0 0 ${prng.between(0, 1)} 0 ${value()} ${drawAccount(scene)} ${INNER_GAS} CALL`
  const otherCall = (): string =>
    `0 0 0 0 ${drawAccount(scene)} ${INNER_GAS} ${prng.pick(['STATICCALL', 'DELEGATECALL'])}`
  const inspect = (): string =>
    `${drawAccount(scene)} ${prng.pick(['BALANCE', 'EXTCODEHASH', 'EXTCODESIZE'])}`

  const creations = repeat(prng.between(0, 2), () => prng.pick([create, create2, create2])())
  const uses = repeat(prng.between(1, 4), () => prng.pick([call, call, call, otherCall, inspect, create2])())
  const first = prng.chance(0.2) ? [call()] : []
  const ending = prng.chance(0.85) ? 'RETURN' : prng.pick(['REVERT', `${drawAccount(scene)} SELFDESTRUCT`])
  return toHex(code(`CALLDATASIZE 0 0 CALLDATACOPY ${observe([...first, ...creations, ...uses])} ${ending}`))
}

/** Returns init code that uses its storage, and then deploys code, deploys none, fails or destructs. */
function drawInit(prng: Prng): Hex {
  const runtime = drawRuntime(prng)
  const deploy = `${runtime.length} DUP1 DUP1 CODESIZE SUB 0 CODECOPY 0 RETURN`
  const ending = prng.chance(0.6) ? deploy : prng.pick(['STOP', 'REVERT', 'INVALID', drawDestruction(prng)])
  return `${toHex(code(`${observe(drawStorageUses(prng))} ${ending}`))}${toHex(runtime).slice(2)}`
}

/** Returns code that uses its storage, and then destructs if it has call data. */
function drawRuntime(prng: Prng): Uint8Array {
  return code(
    `${observe(drawStorageUses(prng))} CALLDATASIZE @end JUMPI RETURN :end ${drawDestruction(prng)}`,
  )
}

function drawDestruction(prng: Prng): string {
  return `${prng.pick(['ADDRESS', 'ADDRESS', 'CALLER', BYSTANDER])} SELFDESTRUCT`
}

function drawStorageUses(prng: Prng): string[] {
  const load = (): string => `${prng.pick(SLOTS)} SLOAD`
  const store = (): string => `${prng.between(0, 3)} ${prng.pick(SLOTS)} SSTORE GAS`
  return repeat(prng.between(0, 3), () => prng.pick([load, load, store, () => 'ADDRESS BALANCE'])())
}

/** Logs the word that each statement leaves on the stack. Leaves the size and the offset of those words. */
function observe(statements: readonly string[]): string {
  const stored = statements.map((statement, i) => `${statement} ${OBSERVED_AT + 32 * i} MSTORE`)
  const range = `${32 * statements.length} ${OBSERVED_AT}`
  return `${stored.join(' ')} ${range} LOG0 ${range}`
}

function repeat<T>(count: number, draw: (index: number) => T): T[] {
  return Array.from({ length: count }, (_, index) => draw(index))
}
