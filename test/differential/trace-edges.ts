/**
 * Compares traces that random programs seldom produce: failures whose messages depend on operands, and
 * effects that precede code execution.
 */
import { privateKeyToAccount } from 'viem/accounts'
import { createNodePair, type Urls } from './node-pair.ts'
import type { Judged } from './extended/storage.ts'
import type { Request } from './requests.ts'
import { ALL_TYPES } from './parity/compare.ts'

const OUTER = `0x${'c0'.repeat(20)}`
const INNER = `0x${'c1'.repeat(20)}`
const ONE = `0x${'1'.padStart(64, '0')}`
const INTRINSIC_GAS = 21_000
const PROGRAMS = {
  'a cold call that cannot be paid': { code: '5f5f5f5f5f61ffff5af1', gas: 1_000 },
  'a call that cannot pay its constant cost': { code: '5f5f5f5f5f61ffff5af1', gas: 50 },
  // These two leave large words above the top of the stack, which are no operands.
  'a store that cannot pay its constant cost': { code: '5f5f5f195f19505052', gas: 20 },
  'a creation that cannot pay its constant cost': { code: '5f5f5f5f195f195f19505050f0', gas: 1_000 },
  'a call to a precompile with too little gas': { code: '5f5f5f5f5f60016001f1', gas: 1_000 },
  'memory beyond 64 bits': { code: '5f195150', gas: 1_000 },
  'memory that has no price': { code: '6501000000000051', gas: 1_000 },
  'returned data that is not there': { code: '60015f5f3e', gas: 1_000 },
  'init code that is too long': { code: '620400005f5ff0', gas: 4_000_000 },
  'created code that is too long': { code: '65620060015ff35f526006601a5ff0', gas: 5_500_000 },
  'created code that is too long and cannot be paid': {
    code: '65620060015ff35f526006601a5ff0',
    gas: 300_000,
  },
  'created code that is too long and begins with 0xef': {
    code: '6960ef5f53620200015ff35f52600a60165ff0',
    gas: 400_000,
  },
  'returned data that is not there and cannot be paid': { code: '60405f5f3e', gas: 15 },
  'a self-destruct that cannot pay for a cold account': { code: '61ffffff', gas: 5_400 },
  'a jump to no destination': { code: '600156', gas: 1_000 },
  'a cold load that cannot be paid': { code: '5f54', gas: 1_000 },
  'a store below the reentrancy sentry': { code: '60015f55', gas: 1_000 },
  'a store that earns a refund but cannot be paid': { code: '5f600155', gas: 2_400 },
  'a new slot that cannot be paid': { code: '60015f55', gas: 19_000 },
  // In a static call, these fail in two ways at once.
  'a store that lacks an operand': { code: '5f55', gas: 3_000 },
  'a log that cannot be paid': { code: '60205fa0', gas: 500 },
  'a log beyond 64 bits': { code: '60015f19a0', gas: 1_000 },
  // erc7562Tracer counts these two for the caller.
  'a code size that cannot be paid': { code: '61ffff3b', gas: 1_000 },
  'a read of the gas that cannot be paid': { code: '5a', gas: 1 },
  // From Amsterdam on, the following ones cost or refill state gas.
  'a new slot that is cleared again': { code: '60015f555f5f55', gas: 400_000 },
  'a new slot that an inner frame clears': {
    code: '3660115760015f555f5f60015f305af4005b5f5f55',
    gas: 400_000,
  },
  'a salted creation that cannot pay for its account': { code: '5f60405f5ff5', gas: 100_000 },
  'instructions with an immediate': { code: `${'58'.repeat(20)}e680e780e88fe65b`, gas: 10_000 },
  'a transfer to a new account': { code: '5f5f5f5f600161ffff5af1', gas: 400_000 },
  'a creation, and one without funds': { code: '5f5f5ff05f5f61fffff0', gas: 600_000 },
  'a creation that cannot pay for its account': { code: '5f5f5ff0', gas: 100_000 },
  'a self-destruct to a new account': { code: '61ffffff', gas: 400_000 },
}

const ERC7562_CONFIGS: readonly unknown[] = [
  ...[null, [], 'a', { withLog: 1, ignoredOpcodes: ['1'] }, { ignoredOpcodes: [], IgnoredOpcodes: null }],
  ...[null, 2 ** 40, 1.5, '3', true].map((stackTopItemsSize) => ({ stackTopItemsSize })),
  ...[[], {}, '0x1', [1], [null], [''], ['0x'], ['0x01'], ['0x15f', '0x5a'], [`0x1${'0'.repeat(16)}`]].map(
    (ignoredOpcodes) => ({ ignoredOpcodes }),
  ),
]

const PRECOMPILES = [...Array.from({ length: 17 }, (_, i) => i + 1), 0x100]
/** Each is one byte longer than a valid input of some precompile. */
const INVALID_INPUT_BYTES = [1, 161, 193, 289, 385]
const MODEXP = 5
/** The lengths of base, exponent and modulus. */
const MODEXP_LENGTHS = [[1_025, 1, 1], [0, 1_025, 1], [1, 1, 2 ** 32], [2 ** 100, 0, 0], [0, 2 ** 100, 0]] // biome-ignore format: one row

export async function compareTraceEdges(urls: Urls): Promise<Judged> {
  const pair = createNodePair(urls, [])
  const cases = Object.entries(PROGRAMS).map(([name, program]) => ({ name, requests: tracesOf(program) }))
  cases.push({ name: 'the refund of an authorization', requests: [await authorizing()] })
  cases.push({ name: 'the options of erc7562Tracer', requests: ERC7562_CONFIGS.map(configured) })
  for (const [name, [call, ...overrides]] of Object.entries(await accountEdges())) {
    const traced = [call, ALL_TYPES]
    cases.push({
      name,
      requests: [{ method: 'trace_callMany', params: [[traced, traced], 'latest', ...overrides] }],
    })
  }
  for (const number of PRECOMPILES)
    cases.push({ name: `an invalid input of precompile ${number}`, requests: invalidCallsTo(number) })
  const differences: string[] = []
  for (const { name, requests } of cases) {
    const outcome = await pair.compareBatch(requests, 'replica')
    if (outcome.kind === 'different') differences.push(`${name} differs: ${outcome.what}`)
  }
  return { requested: cases.flatMap(({ requests }) => requests).length, differences }
}

/**
 * Builds requests that run the program with this gas: in the outermost frame of a call and of a trace, and in
 * a static and an ordinary inner frame.
 */
function tracesOf({ code, gas }: { readonly code: string; readonly gas: number }): Request[] {
  const operands = `5f5f5f5f73${INNER.slice(2)}63${gas.toString(16).padStart(8, '0')}`
  const caller = `0x${operands}fa5f${operands}f1`
  const stateOverrides = {
    [OUTER]: { code: caller },
    [INNER]: { code: `0x${code}`, balance: '0x1', stateDiff: { [ONE]: ONE } },
  }
  const direct = { to: INNER, gas: `0x${(INTRINSIC_GAS + gas).toString(16)}` }
  const traces = [direct, { to: OUTER, gas: '0xc00000' }].flatMap((call) =>
    ['callTracer', 'flatCallTracer', 'erc7562Tracer', 'prestateTracer', undefined].map((tracer) => ({
      method: 'debug_traceCall',
      params: [call, 'latest', { stateOverrides, tracer, tracerConfig: { includeEmpty: true } }],
    })),
  )
  // From Amsterdam on, the call without a gas limit may have a reservoir.
  const parity = [direct, { to: OUTER, gas: '0xc00000' }, { to: OUTER }].map((call) => ({
    method: 'trace_call',
    params: [call, ALL_TYPES, 'latest', stateOverrides],
  }))
  return [{ method: 'eth_call', params: [direct, 'latest', stateOverrides] }, ...traces, ...parity]
}

/** Builds calls that can and cannot pay for a precompile, which geth checks before it validates the input. */
function invalidCallsTo(precompile: number): Request[] {
  const hex = (value: number, bytes: number): string => value.toString(16).padStart(2 * bytes, '0')
  const inputs =
    precompile === MODEXP
      ? MODEXP_LENGTHS.map((lengths) => `0x${lengths.map((length) => hex(length, 32)).join('')}ff`)
      : INVALID_INPUT_BYTES.map((bytes) => `0x${'00'.repeat(bytes)}`)
  return [100, 10_000, 50_000, 1_000_000].flatMap((gas) => {
    // Passes its call data on with STATICCALL.
    const stateOverrides = {
      [OUTER]: { code: `0x365f5f375f5f365f61${hex(precompile, 2)}63${hex(gas, 4)}fa` },
    }
    const direct = { to: `0x${hex(precompile, 20)}`, gas: `0x${(INTRINSIC_GAS + gas).toString(16)}` }
    return inputs.flatMap((input) => [
      { method: 'eth_call', params: [{ ...direct, input }, 'latest'] },
      { method: 'trace_call', params: [{ ...direct, input }, ['trace', 'vmTrace']] },
      ...[direct, { to: OUTER }].map((call) => ({
        method: 'debug_traceCall',
        params: [{ ...call, input }, 'latest', { stateOverrides, tracer: 'callTracer' }],
      })),
    ])
  })
}

/** Lists calls, with their overrides, in which accounts appear, disappear or cannot be created. */
async function accountEdges(): Promise<Record<string, readonly unknown[]>> {
  const [authorized] = (await authorizing()).params as [{ readonly to: string }]
  const empty = { balance: '0x0' }
  const lastNonce = `0x${'f'.repeat(16)}`
  const identity = `0x${'4'.padStart(40, '0')}`
  const running = (code: string, more = {}) => [{ to: OUTER }, { [OUTER]: { code, balance: '0x5' }, ...more }]
  const callsInner = `0x5f5f5f5f5f73${INNER.slice(2)}5af1`
  const funds = { [OUTER]: { balance: '0xffffffffffffffffffff' } }
  return {
    'a call to an empty account': running(callsInner, { [INNER]: empty }),
    'a reverted call to an empty account': running(`${callsInner}5f5ffd`, { [INNER]: empty }),
    'a static call to an empty account': running(`0x5f5f5f5f73${INNER.slice(2)}5afa`, { [INNER]: empty }),
    'a delegate call to an empty account': running(`0x5f5f5f5f73${INNER.slice(2)}5af4`, { [INNER]: empty }),
    'an empty fee recipient': [{ to: OUTER }, { [INNER]: empty }, { feeRecipient: INNER }],
    'a moved precompile': running(`${callsInner}5f5f5f5f60045afa`, {
      [identity]: { movePrecompileToAddress: INNER },
    }),
    'a self-destruct to itself': running('0x30ff'),
    'a new contract that destroys itself': [{ from: OUTER, input: '0x60015f5530ff', value: '0x1' }, funds],
    'an instruction of Amsterdam without gas': running(`0x5f5f5f5f73${INNER.slice(2)}5ffa`, {
      [INNER]: { code: '0x4b' },
    }),
    'a full stack without gas': running(`0x5f5f5f5f73${INNER.slice(2)}610800fa`, {
      [INNER]: { code: `0x${'5f'.repeat(1_025)}` },
    }),
    'a collision': running('0x5f5f5f5ff5'),
    'a creator with the last nonce': running('', { [OUTER]: { code: '0x5f5f5ff0', nonce: lastNonce } }),
    'a call by a sender with the last nonce': [{ from: OUTER, to: INNER }, { [OUTER]: { nonce: lastNonce } }],
    'code that begins with 0xef': [{ input: '0x60ef5f5360015ff3' }],
    'code that cannot be paid': [{ input: '0x6140005ff3', gas: '0x60000' }],
    'a transfer that cannot pay for its account': [
      { from: OUTER, to: INNER, value: '0x1', gas: '0x8000' },
      funds,
    ],
    'the fees of blobs': [
      {
        from: OUTER,
        to: INNER,
        gasPrice: '0xffffffffff',
        maxFeePerBlobGas: '0xffff',
        blobVersionedHashes: [`0x${'01'.repeat(32)}`],
      },
      funds,
    ],
    'an empty authority': [authorized, { [authorized.to]: empty }],
    ...Object.fromEntries(
      [50_000, 215_000, 240_000, 900_000].map((gas) => [
        `an authorization with ${gas} gas`,
        [{ ...authorized, gas: `0x${gas.toString(16)}` }],
      ]),
    ),
  }
}

function configured(tracerConfig: unknown): Request {
  const options = { tracer: 'erc7562Tracer', tracerConfig, stateOverrides: { [INNER]: { code: '0x5f5a50' } } }
  return { method: 'debug_traceCall', params: [{ to: INNER }, 'latest', options] }
}

/** EIP-7702 refunds gas if the signer's account exists. */
async function authorizing(): Promise<Request> {
  const signer = privateKeyToAccount(`0x${'77'.repeat(32)}`)
  const address = INNER as `0x${string}`
  const { r, s, yParity } = await signer.signAuthorization({ address, chainId: 0, nonce: 0 })
  const quantity = (word: string | number = 0): string => `0x${BigInt(word).toString(16)}`
  const signature = { r: quantity(r), s: quantity(s), yParity: quantity(yParity) }
  const call = { to: signer.address, gas: '0x100000' }
  const authorizationList = [{ address, chainId: '0x0', nonce: '0x0', ...signature }]
  const stateOverrides = { [signer.address]: { balance: '0x1' }, [INNER]: { code: '0x5f50' } }
  return { method: 'debug_traceCall', params: [{ ...call, authorizationList }, 'latest', { stateOverrides }] }
}
