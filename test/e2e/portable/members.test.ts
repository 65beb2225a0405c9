/** Portable calls in virtual time, beside a node that is Drover's own EVM with the differences that a test gives it. */
import assert from 'node:assert/strict'
import test, { type TestContext } from 'node:test'
import type { Fork } from '#ethereum/chain/fork/rules.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { createCallRunner } from '#ethereum/evm/call/call.ts'
import { overrideState } from '#ethereum/evm/call/overrides.ts'
import { environmentOf } from '#ethereum/evm/environment.ts'
import { assemble, hexOf } from '#ethereum/evm/portable/assemble.ts'
import { programOf } from '#ethereum/evm/portable/probe.ts'
import { code, returning } from '#ethereum/evm/testing/bytecode.ts'
import { address, createWorld } from '#ethereum/evm/testing/world.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { alwaysWarm, WOULD_BLOCK } from '#base/io/storage/page-cache.ts'
import { toHex } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import { callObject } from '#ethereum/rpc/decode/call-object.ts'
import { stateOverrides } from '#ethereum/rpc/decode/overrides.ts'
import { addon, NEEDS_ADDON } from '#test/support/evm-builds.ts'
import { createEvm, dropInstances } from '#ethereum/revm/evm.ts'
import { type EvmEnvironment, RULE_SET } from '#ethereum/revm/evm-values.ts'
import { installNativeCode, nativeCode } from '#ethereum/revm/module.ts'
import { type Served, startMembers } from './members.ts'

type Call = Record<string, unknown>
const HOUR_MS = 3_600_000
const at = (n: number) => toHex(address(n))
const word = (n: number) => `0x${hexOf(n)}` as const
const calling = (to: string, { gas = 'GAS', value = 0, bytes = 0 } = {}) =>
  `32 0 ${bytes} 0 ${value} ${to} ${gas} CALL`

/** Tokens return the word after their selector. */
const [TOKENS, LARGE, REVERTING, MULTICALL, PROGRAMS] = [100, 200, 201, 202, 1_000]
const balanceOf = (holder: number, token = 0): Call => ({
  to: at(TOKENS + token),
  data: `0x70a08231${hexOf(holder)}`,
})

/** The code of a contract, the fields of a call to it, and why that is forwarded. Otherwise it is served. */
const CONDITIONS: readonly (readonly [text: string, fields: Call, reason?: Served])[] = [
  ['1 SLOAD GAS ADD', {}],
  ['1 SLOAD GAS ADD', { from: at(7), gas: '0x30000' }],
  ['5 1 SSTORE 5 2 SSTORE GAS', { gas: '0xffffffffff' }],
  ['GASPRICE BASEFEE ADD', { value: '0x0', gasPrice: '0x0', accessList: [], nonce: null }],
  [
    'COINBASE PREVRANDAO XOR',
    { maxFeePerGas: '0x0', maxPriorityFeePerGas: '0x0', type: '0x2', chainId: '0x1' },
  ],
  ['1', { value: '0x1' }, 'call_request'],
  ['1', { gasPrice: '0x1' }, 'call_request'],
  ['1', { chainId: '0x2' }, 'call_request'],
  ['1', { feeCurrency: at(1) }, 'call_request'],
  ['1', { GAS: '0x30000' }, 'call_request'],
  ['1', { data: '0x01', input: '0x02' }, 'call_request'],
  ['1', { gas: '0x5300', data: '0x0102030405' }, 'call_gas'],
  ['INVALID', {}, 'call_halt'],
  [calling(at(TOKENS), { gas: '5' }), {}, 'call_halt'],
  [calling(at(TOKENS), { value: 1 }), {}, 'call_value'],
  ['0 0 1 CREATE', {}, 'call_value'],
  ['0 0 0 CREATE', { from: at(7) }, 'call_value'],
  [`0 0 0 0 0 0 0 0 CREATE GAS CALL`, {}],
  ['0 SELFDESTRUCT', {}, 'call_opcode'],
  ['.ef', {}, 'call_opcode'],
  ['CALLDATASIZE 70 EQ @end JUMPI 0 0 CALLDATASIZE 1 ADD 0 0 ADDRESS GAS CALL :end 1', {}, 'call_size'],
  [calling('5', { bytes: 4_097 }), {}, 'call_size'],
  ['0x200001 0 RETURN', {}, 'call_size'],
  [`${calling('4', { bytes: 5_000 })} ${calling('5', { bytes: 96 })} GAS`, {}],
  [calling('0x64'), {}, 'call_no_code'],
  ['0x64 BALANCE', {}],
  ['0x64 BALANCE GAS', {}, 'call_gas'],
  ['GAS 0x64 EXTCODEHASH', {}, 'call_gas'],
  ['3 EXTCODESIZE', {}, 'call_gas'],
  [`${at(TOKENS)} EXTCODESIZE ${calling(at(TOKENS))} GAS`, {}],
]

async function start(
  t: TestContext,
  { fork = 'osaka', own = {} }: { fork?: Fork; own?: Partial<EvmEnvironment> } = {},
) {
  const world = createWorld(
    {
      ...Object.fromEntries(
        Array.from({ length: 10 }, (_, i) => [TOKENS + i, { code: returning('4 CALLDATALOAD') }]),
      ),
      [LARGE]: { code: code('4 CALLDATALOAD 0 RETURN') },
      [REVERTING]: { code: code('32 0 REVERT') },
      [MULTICALL]: {
        code: returning(
          `0x70a08231 224 SHL 32 MSTORE ${[0, 1, 2, 3, 4].map((i) => `0 0 4 32 0 ${at(TOKENS + i)} GAS CALL`).join(' ')}`,
        ),
      },
      ...Object.fromEntries(
        CONDITIONS.map(([text], i) => [
          PROGRAMS + i,
          { code: returning(text), balance: 5n, storage: { 1: 7n } },
        ]),
      ),
    },
    fork,
  )
  const clock = createVirtualClock()
  const runner = createCallRunner(createEvm())
  const execute = ([json, , overrides = {}]: readonly unknown[]): RpcOutcome => {
    const environment = { ...environmentOf(chain.header, world.rules, 'call'), ...own }
    const state = overrideState(world.view, stateOverrides(overrides, 2), environment)
    assert.ok(!('kind' in state))
    const context = { ...world, ...state, environment, gasMax: 50_000_000n, pace: unpaced }
    const outcome = runner.call(callObject(json, 0), context)
    if (outcome.kind === 'returned') return { result: toHex(outcome.output) }
    if (outcome.kind !== 'reverted') return { error: { code: -32000, message: 'failed' } }
    return { error: { code: 3, message: 'execution reverted', data: toHex(outcome.output) } }
  }
  const chain = {
    header: world.header,
    view: world.view,
    /** The calls that each master has made. */
    calls: [0, 0],
    change: (_call: Call, outcome: RpcOutcome): RpcOutcome | Promise<RpcOutcome> => outcome,
    async call(params: readonly unknown[], master: number) {
      chain.calls[master] = (chain.calls[master] ?? 0) + 1
      return chain.change(params[0] as Call, execute(params))
    },
  }
  const members = startMembers(chain, clock)
  t.after(() => members[Symbol.asyncDispose]())
  const [{ serve }, other] = members.replicas
  return {
    ...members,
    chain,
    clock,
    serve,
    other: other.serve,
    truth: (call: Call) => (execute([call]) as { result?: string }).result,
    /** Repeats a call until its facts have been checked. */
    async settled(call: Call, on = serve): Promise<Served> {
      for (let tries = 0; tries < 3 && /no_profile|unconfirmed/.test(on(call)); tries++)
        await clock.advance(500)
      return on(call)
    },
    async mine(): Promise<void> {
      const { hash: parentHash, number, timestamp } = chain.header
      world.view.hashes.set(number, parentHash)
      chain.header = {
        ...chain.header,
        parentHash,
        number: number + 1,
        timestamp: timestamp + 2,
        hash: word(number + 1),
      } as Header
      for (const master of members.masters) master.probeHead()
      await clock.advance(1_000)
    },
  }
}

const POLYGON = {
  ruleSet: RULE_SET.bor,
  baseFeeRecipient: undefined,
  storageGas: 'pip88',
  precompiles: [],
} as const
const NODES = {
  Osaka: {},
  Cancun: { fork: 'cancun' },
  Amsterdam: { fork: 'amsterdam' },
  'other prices and another environment': {
    own: { chain: POLYGON, surcharges: [900, 0, 0, -5_000, 70], beneficiary: address(9), number: 77 },
  },
} as const

for (const [build, native] of [
  ['WebAssembly', undefined],
  ['native', addon],
] as const)
  for (const [name, node] of Object.entries(NODES))
    test(
      `each condition of the guard forwards its calls, and the others equal a node with ${name} (${build})`,
      build === 'native' ? NEEDS_ADDON : {},
      async (t) => {
        const before = nativeCode()
        const use = (code: typeof before) => (dropInstances(), installNativeCode(code))
        use(native)
        t.after(() => use(before))
        const { settled, truth } = await start(t, node)
        for (const [i, [text, fields, reason]] of CONDITIONS.entries()) {
          const call = { to: at(PROGRAMS + i), ...fields }
          assert.equal(await settled(call), reason ?? truth(call), `${text} ${JSON.stringify(fields)}`)
        }
      },
    )

test('a first use is forwarded, and a thread that starts later has its facts', async (t) => {
  const { serve, clock, replicas } = await start(t)
  assert.equal(serve(balanceOf(1)), 'call_no_profile')
  await clock.advance(10)
  assert.equal(serve(balanceOf(1)), 'call_unconfirmed')
  await clock.advance(10)
  const later = replicas[0].addThread()
  await clock.advance(0)
  assert.deepEqual([serve(balanceOf(2)), later(balanceOf(3))], [word(2), word(3)])
  assert.equal(serve({ ...balanceOf(2), from: at(7) }), 'call_unconfirmed')
  assert.equal(serve({ ...balanceOf(2), value: '0x0' }), 'call_unconfirmed')
})

test('facts end after an hour, with the version of the node and with a fork, and do not apply before that', async (t) => {
  const { serve, settled, clock, node, mine, chain } = await start(t)
  const changes = [
    () => clock.pause(HOUR_MS),
    () => (node.version = 'node/2'),
    () => node.forks.push({ key: 'nextTime', at: chain.header.timestamp + 1 }),
  ]
  let header = chain.header
  for (const change of changes) {
    assert.equal(await settled(balanceOf(1)), word(1))
    header = chain.header
    await mine()
    assert.deepEqual([serve(balanceOf(1)), serve(balanceOf(1), { header })], [word(1), word(1)])
    change()
    await mine()
    assert.equal(serve(balanceOf(1)), 'call_unconfirmed')
  }
  assert.equal(await settled(balanceOf(1)), word(1))
  assert.equal(serve(balanceOf(1), { header }), 'call_no_profile')
})

const FROZEN = 13
const isFrozen = ({ data }: Call): boolean => data === balanceOf(FROZEN)['data']
const UNSEEN: Record<string, RpcOutcome> = {
  'another result': { result: word(0) },
  'a revert': { error: { code: 3, message: 'execution reverted' } },
  'an error': { error: { code: -32000, message: 'blocked address' } },
}

for (const [name, theirs] of Object.entries(UNSEEN))
  test(`sampling ends ${name} for one argument at every replica, within a minute in which it affects 1,000 of 60,000 calls`, async (t) => {
    const { serve, other, settled, chain, clock, conditions, masters } = await start(t)
    for (const on of [serve, other]) for (const token of [0, 1]) await settled(balanceOf(1, token), on)
    chain.change = (call, outcome) => (call['to'] === at(TOKENS) && isFrozen(call) ? theirs : outcome)
    let affected = 0
    while (affected < 1_000 && serve(balanceOf(FROZEN)) === word(FROZEN)) {
      affected++
      for (let i = 0; i < 59; i++) serve(balanceOf(i, 1))
      await clock.advance(60)
    }
    await clock.advance(1_000)
    assert.deepEqual([serve(balanceOf(1)), other(balanceOf(1))], ['call_refuted', 'call_refuted'])
    assert.deepEqual([serve(balanceOf(1, 1)), other(balanceOf(1, 1))], [word(1), word(1)])
    assert.match(
      JSON.stringify([...conditions]),
      new RegExp(`master/call-differs.*${at(TOKENS)}.*${hexOf(FROZEN)}`),
    )
    assert.ok(masters.some((master) => master.summary().difference?.includes(at(TOKENS))))
    clock.pause(HOUR_MS)
    await clock.advance(2_000)
    assert.deepEqual([conditions.size, await settled(balanceOf(1))], [0, 'call_refuted'])
  })

test('several unrelated differences suspend portable calls until the fingerprint changes', async (t) => {
  const { serve, settled, chain, clock, node, mine } = await start(t)
  for (let token = 0; token < 10; token++) await settled(balanceOf(1, token))
  chain.change = (call, outcome) => (isFrozen(call) ? { result: word(0) } : outcome)
  let token = 0
  for (; serve(balanceOf(1, 9)) !== 'no_rules'; token++) {
    await clock.advance(1_000)
    serve(balanceOf(FROZEN, token))
    await clock.advance(1_000)
  }
  assert.equal(token, 5)
  node.version = 'node/2'
  await mine()
  await clock.advance(1_000)
  assert.equal(await settled(balanceOf(1)), word(1))
})

const lengthOf = (outcome: RpcOutcome): number => ('result' in outcome ? String(outcome.result).length : 0)
const refusal = (message: string): RpcOutcome => ({ error: { code: -32000, message } })
/** What a node may do to the large call, and to no small one, without a difference in execution. */
const HARMLESS: Record<
  string,
  (call: Call, outcome: RpcOutcome, sleep: () => Promise<void>) => Promise<RpcOutcome> | RpcOutcome
> = {
  'a limit on results': (_, outcome) => (lengthOf(outcome) > 50_000 ? refusal('zu lang') : outcome),
  'a limit on inputs': ({ data }, outcome) => (String(data).length > 50_000 ? refusal('nope') : outcome),
  'a timeout in unknown words': ({ to }, outcome, sleep) =>
    to === at(LARGE) ? sleep().then(() => refusal('enough')) : outcome,
  'a rate limit': ({ to }, outcome) => (to === at(LARGE) ? refusal('too many requests') : outcome),
  'pruned state': ({ to }, outcome) =>
    to === at(LARGE) ? refusal('historical state is not available') : outcome,
}

for (const [name, change] of Object.entries(HARMLESS))
  test(`${name} refutes nothing`, async (t) => {
    const { serve, other, settled, chain, clock, conditions } = await start(t)
    const call = (bytes: number) => ({
      to: at(LARGE),
      data: `0x70a08231${hexOf(bytes)}${'00'.repeat(bytes)}`,
    })
    await settled(call(1))
    const before = chain.change
    chain.change = (one, outcome) => change(one, outcome, () => clock.sleep(2_000))
    for (let i = 0; i < 20; i++, await clock.advance(1_000)) {
      assert.match(serve(call(30_000)), /^0x/)
      other(call(30_000))
    }
    chain.change = before
    await clock.advance(60_000)
    assert.deepEqual([conditions.size, await settled(call(1), other)], [0, '0x00'])
  })

test('a first use that differs stays at the node, and keeps no other caller from confirming the same function', async (t) => {
  const { settled, chain, clock } = await start(t)
  chain.change = ({ data }, outcome) =>
    'result' in outcome && String(data).endsWith(hexOf(FROZEN))
      ? { result: String(outcome.result).replace(/(?<=^.{66}).*/, (rows) => 'f'.repeat(rows.length)) }
      : outcome
  assert.equal(await settled(balanceOf(FROZEN)), 'call_unconfirmed')
  await clock.advance(1_000)
  assert.equal(await settled(balanceOf(1)), word(1))
})

test('a node that leaves out the data of a revert refutes nothing', async (t) => {
  const { serve, settled, chain, clock, conditions } = await start(t)
  const call = { to: at(REVERTING), data: `0x70a08231${hexOf(1)}` }
  const served = await settled(call)
  assert.doesNotMatch(served, /^call_/)
  chain.change = (_, outcome) => ('error' in outcome ? refusal('execution reverted') : outcome)
  for (let i = 0; i < 10; i++, await clock.advance(1_000)) assert.equal(serve(call), served)
  assert.equal(conditions.size, 0)
})

test('the contracts that a caller adds to a call that differs are refuted for an hour, and not at all by an error', async (t) => {
  for (const [theirs, during] of [
    [{ result: word(9) }, 'call_refuted'],
    [refusal('blocked address'), word(1)],
  ] as const) {
    const { serve, settled, chain, clock } = await start(t)
    const call = { to: at(MULTICALL) }
    for (const one of [call, balanceOf(1)]) assert.match(await settled(one), /^0x/)
    chain.change = ({ to }, outcome) => (to === call.to ? theirs : outcome)
    await clock.advance(1_000)
    serve(call)
    await clock.advance(2_000)
    assert.deepEqual([serve(call), serve(balanceOf(1))], ['call_refuted', during])
    clock.pause(HOUR_MS)
    await clock.advance(2_000)
    assert.deepEqual([await settled(call), await settled(balanceOf(1))], ['call_refuted', word(1)])
  }
})

test('callers that name costly calls and old blocks starve neither samples nor confirmations', async (t) => {
  const { serve, settled, chain, mine, masters } = await start(t)
  const costly = { to: at(LARGE), data: `0x70a08231${hexOf(1)}` }
  await settled(balanceOf(1))
  const check = {
    kind: 'sample',
    call: costly,
    gas: 90e6,
    output: '0x00',
    isRevert: false,
    facts: [],
  } as const
  for (let second = 1; second < 10; second++) {
    await mine()
    for (const master of masters) {
      const { fingerprint = '' } = await master.report({
        block: { number: chain.header.number - 100, hash: word(1e6 + second) as Header['hash'] },
      })
      await master.check({ block: chain.header, fingerprint, check })
    }
    const before = masters[0].summary().samples + masters[1].summary().samples
    assert.deepEqual([serve(balanceOf(1)), serve(balanceOf(1, second))], [word(1), 'call_unconfirmed'])
    await mine()
    assert.ok(masters[0].summary().samples + masters[1].summary().samples > before)
    assert.equal(serve(balanceOf(1, second)), word(1))
  }
})

test('callers that name a new address in every call get a fixed budget, and starve neither probes, samples nor others', async (t) => {
  const { serve, settled, chain, mine, masters } = await start(t)
  await settled(balanceOf(1))
  const [seconds, before] = [20, [...chain.calls]]
  for (let second = 0, sender = 5_000; second < seconds; second++) {
    for (let i = 0; i < 200; i++) serve({ ...balanceOf(1), from: at(sender++) }, { callerKey: 666 })
    if (second === 10) assert.equal(serve(balanceOf(1, 1), { callerKey: 2 }), 'call_unconfirmed')
    await mine()
    assert.equal(serve(balanceOf(1)), word(1))
  }
  assert.equal(serve(balanceOf(1, 1)), word(1))
  assert.ok(masters[0].summary().samples + masters[1].summary().samples >= seconds - 1)
  // Each second has three calls of a probe, a sample, and 20 confirmations. The burst is that of two seconds.
  for (const [i, calls] of chain.calls.entries())
    assert.ok(calls - Number(before[i]) <= 24 * seconds + 41, `${calls} calls`)
})

test('a busy node gets no call, nor does any while the setting is off, which also ends local calls', async (t) => {
  const { serve, settled, chain, clock, mine, node } = await start(t)
  for (const [change, reason] of [
    [{ isBusy: true }, 'call_no_profile'],
    [{ isEnabled: false }, 'no_rules'],
  ] as const) {
    assert.equal(await settled(balanceOf(1)), word(1))
    await clock.advance(0)
    Object.assign(node, change)
    const before = [...chain.calls]
    for (let i = 0; i < 3; i++, serve(balanceOf(1, i))) await mine()
    assert.deepEqual([serve(balanceOf(1)), chain.calls], [reason, before])
    Object.assign(node, { isBusy: false, isEnabled: true })
    await mine()
    await clock.advance(1_000)
  }
  assert.equal(await settled(balanceOf(1)), word(1))
})

test('a master that goes silent while the setting is off does not keep it off', async (t) => {
  const { settled, clock, node, mine } = await start(t)
  node.isEnabled = false
  assert.equal(await settled(balanceOf(1)), 'no_rules')
  Object.assign(node, { isEnabled: true, silent: '0' })
  await clock.advance(12_000)
  await mine()
  assert.equal(await settled(balanceOf(1)), word(1))
})

test('a node that refuses the probe, or ignores its overrides, gets all calls, and the status says why', async (t) => {
  for (const [outcome, problem] of [
    [refusal('too many arguments'), /refused the probe: too many/],
    [{ result: '0x' }, /ignores state overrides/],
  ] as const) {
    const { settled, chain, masters } = await start(t)
    chain.change = () => outcome
    assert.equal(await settled(balanceOf(1)), 'call_no_profile')
    assert.match(masters[0].summary().problem ?? '', problem)
  }
})

/** Returns a view that calls `onLack` for each account that `lacks` selects, and reports its result. */
function lacking(
  view: StateView,
  lacks: (who: string) => boolean,
  onLack: (who: string) => Lookup,
): StateView {
  return {
    account: (who, out) => (lacks(toHex(who)) ? onLack(toHex(who)) : view.account(who, out)),
    slot: (who, slot, out) => view.slot(who, slot, out),
    code: (hash) => view.code(hash),
    blockHash: (number, out) => view.blockHash(number, out),
  }
}

test('one run on guesses finds all contracts of a Multicall, although the guard stops at the first', async (t) => {
  const { chain, serve, settled } = await start(t)
  await settled(balanceOf(1, 9))
  const [tokens, guessed, pageCache] = [[0, 1, 2, 3, 4].map((i) => at(TOKENS + i)), new Set(), alwaysWarm()]
  const view = lacking(
    chain.view,
    (who) => tokens.includes(who as never),
    (who) => {
      guessed.add(who)
      pageCache.hasGuessedKeys = true
      return Lookup.absent
    },
  )
  assert.throws(() => serve({ to: at(MULTICALL) }, { view, pageCache }), WOULD_BLOCK)
  assert.deepEqual([...guessed], tokens)
})

test('a check that lacks a key of its own moves to a compute thread, and is repeated at once after a guess', async (t) => {
  const { chain, clock, serve, settled } = await start(t)
  await settled(balanceOf(1, 9))
  const call = { to: at(MULTICALL) }
  const ofDriver = (who: string): boolean => who === programOf(assemble('0')).call.to
  const pace = (next?: string): void => assert.notEqual(next, 'long', 'offloaded')
  const missing = lacking(chain.view, ofDriver, () => Lookup.missing)
  assert.throws(() => serve(call, { view: missing, pace, callerKey: 2 }), /offloaded/)

  const pageCache = alwaysWarm()
  const view = lacking(chain.view, ofDriver, () => ((pageCache.hasGuessedKeys = true), Lookup.absent))
  assert.throws(() => serve(call, { view, pageCache }), WOULD_BLOCK)
  assert.equal(serve(call), 'call_unconfirmed')
  await clock.advance(500)
  assert.match(serve(call), /^0x/)
})
