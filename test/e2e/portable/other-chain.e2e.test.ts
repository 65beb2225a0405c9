/**
 * A cluster on partial state, beside a geth whose proxy plays another chain. It has a drawn difference for each
 * condition of the guard, and then one that the guard cannot see. `SEED=…` repeats a draw.
 */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { parse, stringify } from 'yaml'
import { assemble, hexOf, OPCODES } from '#ethereum/evm/portable/assemble.ts'
import type { GatewayStatus } from '#gateway/status/status.ts'
import type { Hex } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { Devnet, toHex } from '#test/e2e/geth/devnet.ts'
import { WITHOUT_RULES } from '#test/e2e/geth/dishonest/world.ts'
import { startAttached } from '#test/support/attached-cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { type JsonRpcResponse, result, rpcCall } from '#test/support/json-rpc.ts'
import { postRaw } from '#test/support/post-text.ts'
import { listDevnet } from '#test/support/known-chain.ts'
import { needs } from '#test/support/prerequisites.ts'
import { startRpcServer } from '#test/support/rpc-server.ts'
import { scaled, waitFor } from '#test/support/wait.ts'

type Call = Readonly<Record<string, unknown>>
type Overrides = Record<string, Record<string, unknown>>

const WAIT_MS = 60_000
const GAS_CAP = 40_000_000
const seed = process.env['SEED'] ?? String(Date.now())
const prng = createPrng(seed)
const between = (low: number, high: number): number => low + Math.floor(prng.unit() * (high - low))
const at = (number: number): Hex => `0x${hexOf(number, 20)}`
const returning = (text: string): Hex => assemble(`${text} 0 MSTORE 32 0 RETURN`)
const calling = (to: Hex, { bytes = 0 } = {}) => `32 0 ${bytes} 0 0 ${to} 900000 CALL 0 MLOAD ADD`

const [TOKEN, MARKED, DISGUISED, BLOCKED, SENDER] = [0x7001, 0x7002, 0x7003, 0x7004, 0x7005].map(at) as [
  Hex,
  Hex,
  Hex,
  Hex,
  Hex,
]
const NATIVE = at(between(0x64, 0x80))
const WARM = at(between(0x80, 0xff))
const [OPCODE, ITS_EFFECT] = prng.pick([
  ['SAR', 'SHR'],
  ['SDIV', 'DIV'],
  ['SMOD', 'MOD'],
  ['SLT', 'LT'],
]) as [string, string]
const FEES = prng.pick([{ value: '0x0' }, { gasPrice: '0x0' }, { maxFeePerGas: '0x0' }])
const MINUS_7 = `0x${'ff'.repeat(31)}f9`
const ENVIRONMENT = {
  feeRecipient: at(between(1e6, 1e9)),
  prevRandao: `0x${hexOf(between(1, 1e9))}`,
  gasLimit: toHex(between(1e8, 1e9)),
}

/**
 * Each contract runs its code only if its argument is 1, so a call with 0 confirms its facts first. `override` is how the
 * played chain differs for that code, if no override of the whole chain shows it.
 */
const CASES: readonly { text: string; fields?: Call; override?: Overrides[string]; reason: string }[] = [
  { text: 'GAS', fields: FEES, reason: 'unconfirmable' },
  { text: '1', fields: { feeCurrency: TOKEN }, override: { code: returning('0') }, reason: 'request' },
  { text: calling(MARKED), reason: 'unconfirmable' },
  {
    text: 'GASPRICE',
    fields: { from: SENDER, gasPrice: '0xb2d05e00' },
    override: { code: returning('0') },
    reason: 'value',
  },
  {
    text: `2 ${MINUS_7} SWAP1 ${OPCODE} 2 ${MINUS_7} ${OPCODE} XOR`,
    override: { code: returning('77') },
    reason: 'opcode',
  },
  {
    text: calling(at(5), { bytes: between(4_097, 9_000) }),
    override: { code: returning('0') },
    reason: 'size',
  },
  { text: calling(NATIVE), reason: 'no_code' },
  { text: calling(DISGUISED), reason: 'unconfirmable' },
  { text: calling(at(2), { bytes: between(1, 99) }), reason: 'unconfirmable' },
  { text: '1', fields: { from: BLOCKED }, reason: 'unconfirmable' },
  { text: `${WARM} BALANCE GAS ADD`, reason: 'gas' },
]
const contractOf = (index: number): Hex => at(0x8000 + index)
const callTo = (to: Hex, argument: number): Call => ({ to, data: `0x70a08231${hexOf(argument)}` })
/** Keeps the gateway from repeating the node's response to a call that was forwarded once. */
const unique = (call: Call): Call => ({ ...call, data: `${call['data'] as Hex}${hexOf(between(0, 1e9), 4)}` })
const METER = contractOf(100)
const CONTEXT = contractOf(101)
const CODES: Record<Hex, Hex> = {
  ...Object.fromEntries(
    CASES.map(({ text }, i) => [contractOf(i), returning(`4 CALLDATALOAD @run JUMPI STOP :run ${text}`)]),
  ),
  [TOKEN]: returning('4 CALLDATALOAD'),
  [MARKED]: '0xfe',
  [DISGUISED]: returning('1'),
  [METER]: returning('1 SLOAD GAS ADD'),
  [CONTEXT]: returning('COINBASE PREVRANDAO GASLIMIT XOR XOR'),
}

/** Replaces the opcode in code, but not in the data of a push. */
function withOtherOpcode(code: string): string {
  const bytes = Buffer.from(code.slice(2), 'hex')
  for (let i = 0; i < bytes.length; i++) {
    const byte = bytes[i] as number
    if (byte === OPCODES.get(OPCODE)) bytes[i] = OPCODES.get(ITS_EFFECT) as number
    else if (byte > 0x5f && byte < 0x80) i += byte - 0x5f
  }
  return `0x${bytes.toString('hex')}`
}

/** What the proxy does besides that. */
const chain = { gasPerInputByte: 0, frozenHolder: -1, withholdsProbes: false, calls: 0 }

async function playCall(
  geth: string,
  [call, block, given = {}]: [Call, unknown, Overrides?],
): Promise<JsonRpcResponse> {
  chain.calls++
  if (chain.withholdsProbes && Object.keys(given).length > 0) await new Promise(() => {})
  if (call['from'] === BLOCKED)
    return { error: { code: -32000, message: 'this address is not allowed' } } as JsonRpcResponse
  const data = String(call['data'] ?? call['input'] ?? '0x')
  const isTriggered = data.startsWith(String(callTo(TOKEN, 1)['data']))
  const own = isTriggered ? CASES.find((_, i) => contractOf(i) === call['to'])?.override : undefined
  const overrides: Overrides = {
    [MARKED]: { code: returning('5') },
    [NATIVE]: { code: returning('6') },
    [DISGUISED]: { code: returning('1 SLOAD 7 ADD') },
    [at(3)]: { movePrecompileToAddress: at(2) },
    ...(own && { [String(call['to'])]: own }),
    ...(data.startsWith(String(callTo(TOKEN, chain.frozenHolder)['data'])) && {
      [TOKEN]: { code: returning('0') },
    }),
  }
  for (const [address, account] of Object.entries(given))
    overrides[address] = {
      ...account,
      ...(typeof account['code'] === 'string' && { code: withOtherOpcode(account['code']) }),
    }
  const charged =
    (Object.keys(FEES).some((name) => name in call) ? 100 : 0) + (chain.gasPerInputByte * data.length) / 2
  // The access list makes the account warm, and its price is given back.
  const gas = toHex(Math.min(Number(call['gas'] ?? GAS_CAP), GAS_CAP) + 2_400 - charged)
  const accessList = [{ address: WARM, storageKeys: [] }]
  return rpcCall(geth, 'eth_call', [{ ...call, gas, accessList }, block, overrides, ENVIRONMENT])
}

test(`no wrong result is served beside another chain, and an unseen difference ends by sampling (SEED=${seed})`, {
  ...needs('geth'),
  timeout: scaled(300_000),
}, async (t) => {
  await using stack = new AsyncDisposableStack()
  const alloc = Object.fromEntries(
    Object.entries(CODES).map(([address, code]) => [address, { balance: '0x9', code }]),
  )
  const funded = { [SENDER]: { balance: toHex(10n ** 20n) } }
  const net = stack.adopt(await Devnet.start({ alloc: { ...alloc, ...funded } }), (one) => one.stop())
  const [geth = assert.fail()] = net.nodes
  const proxy = await startRpcServer('http', async (call) => {
    if (call.method === 'eth_call') return playCall(geth.http, call.params as never)
    const reply = await rpcCall(geth.http, call.method, call.params)
    return reply.error ? reply : { result: JSON.parse(WITHOUT_RULES(JSON.stringify(reply.result), call)) }
  })
  stack.defer(() => proxy.stop())
  await net.produce({})
  await listDevnet({ http: geth.http, genesisFile: net.genesisFile })
  const cluster = await startAttached({
    client: proxy.url,
    more: ['--state', 'on-demand', '--replicas', '2'],
    isRight: async (url) => Number(await result(url, 'eth_blockNumber')) === 1,
    firstResponseMsMax: scaled(WAIT_MS),
  })
  stack.defer(() => cluster.stop())
  const { url } = cluster
  const status = async () => (await (await fetch(`${url}/status`)).json()) as GatewayStatus
  const mine = async (): Promise<void> => {
    await net.produce({})
    const head = await geth.rpc('eth_blockNumber')
    await waitFor(
      'the block',
      WAIT_MS,
      async () => (await result(url, 'eth_blockNumber')) === head || undefined,
    )
  }
  let explanation = ''
  /** Sends calls as one batch, and returns whether all of them stayed local, and whether all results are the chain's. */
  const send = async (...calls: Call[]) => {
    const body = calls.map((call, id) => ({
      jsonrpc: '2.0',
      id,
      method: 'eth_call',
      params: [call, 'latest'],
    }))
    const response = await postRaw(url, JSON.stringify(calls.length > 1 ? body : body[0]), {
      headers: { 'x-drover-explain': '1' },
    })
    const isLocal = !('x-drover-forwarded' in response.headers)
    explanation = String(response.headers['x-drover-explain'])
    if (isLocal) assert.match(explanation, /portable call/)
    const counted = chain.calls
    const expected = await Promise.all(calls.map((call) => playCall(geth.http, [call, 'latest'])))
    chain.calls -= Math.min(calls.length, chain.calls - counted)
    const actual: JsonRpcResponse[] = [JSON.parse(response.body.toString())].flat()
    return { isLocal, isRight: actual.every((one, i) => one.result === expected[i]?.result) }
  }
  /** Repeats `step` until it returns true. Unlike in `waitFor`, an assertion that fails in it fails the test. */
  const repeat = async (what: string, step: () => Promise<boolean>): Promise<void> => {
    const endMs = performance.now() + scaled(WAIT_MS)
    while (!(await step())) assert.ok(performance.now() < endMs, `timeout, waiting for ${what}`)
  }
  /** Waits until both replicas serve the calls, and checks every response meanwhile. */
  const untilLocal = (...calls: Call[]): Promise<void> => {
    let inARow = 0
    return repeat(`${JSON.stringify(calls)} to stay local`, async () => {
      const { isLocal, isRight } = await send(...calls.map(unique))
      assert.ok(isRight, `wrong result of ${JSON.stringify(calls)}`)
      inARow = isLocal ? inARow + 1 : 0
      return inARow >= 12
    })
  }
  const forwardedFor = async (reason: string): Promise<number> => {
    const metrics = await (await fetch(`${url}/metrics`)).text()
    return Number(
      new RegExp(`forwarded_calls_total\\{method="eth_call",reason="${reason}"\\} (\\d+)`).exec(
        metrics,
      )?.[1] ?? 0,
    )
  }
  /** Repeats a call until it is forwarded for this reason. It must never stay local. */
  const untilForwarded = async (call: Call, reason: string): Promise<void> => {
    const before = await forwardedFor(reason)
    await repeat(`${JSON.stringify(call)} to be forwarded for ${reason}`, async () => {
      assert.deepEqual(await send(unique(call)), { isLocal: false, isRight: true }, JSON.stringify(call))
      return explanation.includes(`${reason}: `) && (await forwardedFor(reason)) > before
    })
  }

  await mine()
  await untilLocal(callTo(TOKEN, 5), callTo(METER, 0), callTo(CONTEXT, 0), {
    ...callTo(METER, 0),
    gas: '0x30000',
  })
  await untilLocal(...CASES.map((_, i) => callTo(contractOf(i), 0)), { ...callTo(TOKEN, 5), from: SENDER })
  for (const [i, { fields, reason }] of CASES.entries()) {
    const call = { ...callTo(contractOf(i), 1), ...fields }
    const plain = await rpcCall(geth.http, 'eth_call', [{ ...call, gas: toHex(GAS_CAP) }, 'latest'])
    assert.notEqual(
      plain.result,
      (await playCall(geth.http, [call, 'latest'])).result,
      `case ${i} does not differ`,
    )
    await untilForwarded(call, `call_${reason}`)
  }

  chain.gasPerInputByte = 2 * between(1, 20)
  await mine()
  await untilLocal(callTo(TOKEN, 5))
  await untilForwarded(callTo(METER, 0), 'call_gas')
  await untilForwarded({ ...callTo(TOKEN, 5), gas: '0x30000' }, 'call_gas')

  const startMs = performance.now()
  const callsBefore = chain.calls
  for (let i = 0; i < 1_000; i += 50)
    await send(...Array.from({ length: 50 }, (_, k) => ({ ...callTo(TOKEN, 5), from: at(0x10000 + i + k) })))
  const budget = 20 * (2 + (performance.now() - startMs) / 1_000)
  assert.ok(
    chain.calls - callsBefore <= 1_000 + budget + 10,
    `${chain.calls - callsBefore} calls, with a budget of ${budget}`,
  )

  chain.withholdsProbes = true
  const withheldMs = performance.now()
  for (let i = 0; i < 10; i++) await mine()
  // A head that waited for each probe to time out would need 40 s.
  assert.ok(performance.now() - withheldMs < 30_000, 'the head waited for probes')
  assert.deepEqual(await send(callTo(TOKEN, 6)), { isLocal: false, isRight: true })
  chain.withholdsProbes = false
  await untilLocal(callTo(TOKEN, 5), callTo(CONTEXT, 0))

  chain.frozenHolder = between(100, 200)
  const frozen = callTo(TOKEN, chain.frozenHolder)
  let wrong = 0
  while (wrong < 1_000 && !(await send(frozen)).isRight) wrong++
  t.diagnostic(`sampling ended the unseen difference after ${wrong} wrong results`)
  assert.ok(wrong > 0, 'the difference was visible to the guard')
  await waitFor(
    'the condition',
    WAIT_MS,
    async () => (await status()).masters[0]?.conditions.includes('master/call-differs') || undefined,
  )

  // The log shows the caller's call, and no page of the public port does.
  const input = String(frozen['data']).slice(2)
  await cluster.process.waitForLog(new RegExp(input))
  for (const page of ['status', 'status/cluster', 'metrics']) {
    const text = await (await fetch(`${url}/${page}`)).text()
    assert.ok(
      text.includes(page === 'metrics' ? 'drover_gateway' : '"hasDiffered":true') && !text.includes(input),
      page,
    )
  }

  // The finding covers exactly this input, so it takes a new block to get past the gateway's cache.
  let rightInARow = 0
  await repeat('both replicas to forward the call', async () => {
    await mine()
    await untilLocal(callTo(TOKEN, 5))
    rightInARow = (await send(frozen)).isRight ? rightInARow + 1 : 0
    return rightInARow >= 8
  })
  await untilLocal(callTo(CONTEXT, 0))
  const file = join(cluster.dir, 'drover.yaml')
  const { output } = await DroverProcess.run('status', '--gateway', url)
  assert.match(
    output,
    /calls +[\d.]+ % of [\d,]+ calls stayed off the node.* Samples checked at the node: \d+\. One has differed/,
  )

  const setPortableCalls = (portableCalls: string): void => {
    const settings = parse(readFileSync(file, 'utf8'))
    writeFileSync(file, stringify({ ...settings, master: { ...settings.master, portableCalls } }))
  }
  setPortableCalls('off')
  await waitFor('the setting', WAIT_MS, async () => (await status()).portable?.state === 'off' || undefined)
  await waitFor(
    'the replicas',
    WAIT_MS,
    async () => (
      await send(callTo(CONTEXT, (prng.unit() * 1e9) >>> 0)),
      (await forwardedFor('no_rules')) > 10 || undefined
    ),
  )
  const before = chain.calls
  for (let i = 0; i < 3; i++) await mine()
  assert.equal(chain.calls, before, 'the node was probed')
  setPortableCalls('on')
  await mine()
  await waitFor('the setting', WAIT_MS, async () => (await status()).portable?.state === 'on' || undefined)
  await mine()
  await untilLocal(callTo(CONTEXT, 0))
})
