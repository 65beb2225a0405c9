/** How masters and replicas gather, share and withdraw the evidence for portable calls, in virtual time. */
import assert from 'node:assert/strict'
import test, { type TestContext } from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import { FACT_MS, RENEWAL_MS } from '#ethereum/chain/call-profile.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { assemble, hexOf } from '#ethereum/evm/portable/assemble.ts'
import { blockProbe, EXAMPLE, isSpare } from '#ethereum/evm/portable/probe.ts'
import { alwaysWarm, WOULD_BLOCK } from '#base/io/storage/page-cache.ts'
import { fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import { AGREEMENTS_MIN, RECHECK_MS } from '#cluster/link/findings/recurrence.ts'
import { clearFindings } from '#master/forwarding/stored-findings.ts'
import { addressOf } from '#test/bench/workload/world.ts'
import { type Accounts, type Call, type Received, refusal, startChain, word } from './virtual-chain.ts'

const HOUR_MS = 3_600_000
const returning = (text: string): string => `${text} 0 MSTORE 32 0 RETURN`
const patterned = (index: number): Hex => `0x42${hexOf(index, 19)}`
const token = (index: number): Hex => addressOf(`token ${index}`)
const wallet = (index: number): Hex => addressOf(`wallet ${index}`)

/** The system accounts that have code, by kind. */
const SYSTEM = { patterned: patterned(6), 'with nonce 0': addressOf('native token') }
const PREDEPLOY = SYSTEM.patterned
const MULTICALL = addressOf('multicall')
const PROXY = addressOf('proxy')
const LARGE = addressOf('large')
const REVERTING = addressOf('reverting')
const READS_NUMBER = addressOf('number')
const READS_TIME = addressOf('time')
const READS_GAS = addressOf('gas')
const OWNER = wallet(0)

/** System contracts that behave otherwise, or halt, unless they are called as these calls do. */
const DEMANDING: Record<string, { readonly source: string; readonly call: (to: Hex) => Call; readonly overrides?: object }> = {
  'its caller': { source: `CALLER ${MULTICALL} EQ @ok JUMPI INVALID :ok`, call: (to) => multicall([to]) },
  'its sender': { source: `CALLER ${OWNER} EQ @ok JUMPI INVALID :ok`, call: (to) => ({ from: OWNER, to }) },
  value: { source: 'CALLVALUE @ok JUMPI INVALID :ok', call: (to) => ({ from: OWNER, to, value: '0x1' }) },
  'a long input': { source: 'CALLDATASIZE 5000 EQ @ok JUMPI INVALID :ok', call: (to) => ({ to, data: `0x${'01'.repeat(5_000)}` }) },
  'an override': { source: `${LARGE} BALANCE 9 EQ @ok JUMPI INVALID :ok`, call: (to) => ({ to }), overrides: { [LARGE]: { balance: '0x9' } } },
  '25 million gas': { source: '3550000 MLOAD', call: (to) => multicall([to]) },
} // biome-ignore format: one table
const THROWING = patterned(99)

const ENTRY_POINT = patterned(98)
/** Code with which a caller could make the check of an honest system contract differ. */
const CALLBACKS = {
  'reads an account that is warm at the node': '0x64 BALANCE',
  'calls native code only within the check': `ORIGIN ${OWNER} EQ @end JUMPI 0 0 0 0 0 ${SYSTEM['with nonce 0']} GAS CALL :end`,
  'is itself native': '1 POP',
}

/** A token returns the word after its selector. */
const TOKEN = { source: returning('4 CALLDATALOAD') }
const ACCOUNTS: Accounts = {
  ...Object.fromEntries(Array.from({ length: 10 }, (_, i) => [token(i), TOKEN])),
  ...Object.fromEntries(
    Object.values(DEMANDING).map(({ source }, i) => [
      patterned(10 + i),
      { source: `${source} ${returning('5')}` },
    ]),
  ),
  [SYSTEM.patterned]: TOKEN,
  [SYSTEM['with nonce 0']]: { ...TOKEN, nonce: 0 },
  [THROWING]: { source: 'INVALID' },
  [PROXY]: { source: `36 0 0 CALLDATACOPY 32 0 36 0 0 ${token(8)} GAS CALL 32 0 RETURN` },
  // Its input is pairs of a token and a holder. It returns each balance.
  [MULTICALL]: {
    source: `0x70a08231 224 SHL 0 MSTORE 0 64 MSTORE 4 :loop DUP1 32 ADD CALLDATALOAD 4 MSTORE
      32 MSIZE 36 0 0 DUP6 CALLDATALOAD GAS CALL POP 64 ADD DUP1 CALLDATASIZE GT @loop JUMPI 96 MSIZE SUB 96 RETURN`,
  },
  [LARGE]: { source: '4 CALLDATALOAD 0 RETURN' },
  [REVERTING]: { source: '32 0 REVERT' },
  [READS_NUMBER]: { source: returning('NUMBER') },
  [READS_TIME]: { source: returning('TIMESTAMP CHAINID ADD') },
  [READS_GAS]: { source: returning('GAS') },
  // It calls the address in its input, as an EntryPoint calls an account.
  [ENTRY_POINT]: { source: '0 0 0 0 0 4 CALLDATALOAD 200000 CALL STOP' },
  ...Object.fromEntries(Object.entries(CALLBACKS).map(([name, source]) => [addressOf(name), { source }])),
  [OWNER]: { balance: 10n ** 18n },
}

const balanceOf = (holder: number, to: Hex = token(0)): Call => ({ to, data: `0x70a08231${hexOf(holder)}` })
function multicall(tokens: readonly Hex[], holders: readonly number[] = []): Call {
  const pairs = tokens.map((to, i) => hexOf(BigInt(to)) + hexOf(holders[i] ?? 1))
  return { to: MULTICALL, data: `0x252dba42${pairs.join('')}` }
}

const FROZEN = 13
/** It is a token, except that it returns 0 for one holder. */
const FREEZING = { code: assemble(returning(`4 CALLDATALOAD DUP1 ${FROZEN} EQ ISZERO MUL`)) }
const NATIVE = { code: assemble(returning('77')) }

const start = (t: TestContext) => startChain(t, ACCOUNTS)
type Bed = Awaited<ReturnType<typeof start>>

/** Makes a call the sample of its second, and waits until every replica knows the outcome. */
async function sample(bed: Bed, ...request: Parameters<Bed['send']>): Promise<void> {
  await bed.clock.advance(1_100)
  assert.match(await bed.send(...request), /^0x/)
  await serveOthers(bed, { times: 4, everyMs: 10 })
  await bed.clock.advance(2_000)
}

/** Serves the calls of another caller, along with which a replica runs its controls and rechecks. */
async function serveOthers({ clock, serve }: Bed, { times, everyMs }: Record<'times' | 'everyMs', number>) {
  for (let i = 0; i < times; i++) {
    await clock.advance(everyMs)
    serve(balanceOf(1, token(9)), { callerKey: 99 })
  }
}

test('ordinary contracts and senders need no fact', async (t) => {
  const { serve, confirmations, clock } = await start(t)
  for (let i = 0; i < 100; i++)
    assert.equal(serve({ ...balanceOf(i, token(i % 10)), from: wallet(i) }), word(i))

  await clock.advance(1_000)
  assert.equal(confirmations(), 0)
})

/** Each lets a caller name a new fact in every call. */
const FIRST_USES: Record<string, (i: number) => Call> = {
  'a system sender': (i) => ({ ...balanceOf(1), from: patterned(1_000 + i) }),
  'a function of a system recipient': (i) => ({ to: PREDEPLOY, data: `0x${hexOf(i, 4)}${hexOf(1)}` }),
  'a size of the input of a precompile': (i) => ({
    to: `0x${hexOf(7, 20)}`,
    data: `0x${'00'.repeat(i + 1)}`,
  }),
}

for (const [name, callOf] of Object.entries(FIRST_USES))
  test(`the first use of ${name} is served, and costs the node no more than the call would`, async (t) => {
    const { send, truth, confirmations, clock } = await start(t)
    for (let i = 0; i < 100; i++, await clock.advance(100))
      assert.equal(await send(callOf(i)), truth(callOf(i)))
    assert.equal(confirmations(), 100)
  })

test('a fact that one replica has had confirmed holds at the others, and in a thread that starts later', async (t) => {
  const { send, replicas, confirmations, clock } = await start(t)
  const call = multicall([PREDEPLOY])
  assert.equal(await send(call), word(1))

  await clock.advance(1_000)
  const later = replicas[1].addThread()
  await clock.advance(0)
  assert.deepEqual([replicas[1].serve(call), later.serve(call)], [word(1), word(1)])
  await clock.advance(0)
  assert.equal(confirmations(), 1)
})

test('replicas that need a fact at once share one check', async (t) => {
  const { send, sendToOther, confirmations } = await start(t)
  const call = multicall([PREDEPLOY])
  assert.deepEqual(await Promise.all([send(call), send(call), sendToOther(call)]), [
    word(1),
    word(1),
    word(1),
  ])
  assert.equal(confirmations(), 1)
})

for (const [name, address] of Object.entries(SYSTEM))
  test(`native code behind a system account that is ${name} is never served, and is checked once at each node`, async (t) => {
    const { send, sendToOther, chain, confirmations, clock } = await start(t)
    chain.native = { [address]: NATIVE }

    const overrides = { [address]: { code: assemble(returning('4 CALLDATALOAD')) } }
    for (let i = 0; i < 12; i++, await clock.advance(1_000))
      for (const on of [send, sendToOther]) {
        assert.equal(await on(multicall([token(0), address], [i, i])), 'call_unconfirmable')
        assert.equal(await on(balanceOf(i, address)), 'call_unconfirmable')
        assert.equal(await on(balanceOf(i, address), { method: 'estimate' }), 'call_unconfirmable')
        assert.equal(await on(balanceOf(i, address), { method: 'trace' }), 'call_unconfirmable')
        assert.equal(await on(balanceOf(i, address), { overrides }), 'call_unconfirmable')
      }
    assert.equal(confirmations(), 2)
  })

for (const faulty of [0, 1])
  test(`a confirmation that fails only at node ${faulty} fails no fact`, async (t) => {
    const { send, sendToOther, chain, clock, mine } = await start(t)
    chain.change = ({ master, isProbe }, outcome) =>
      master === faulty && !isProbe ? { result: word(0) } : outcome

    for (let i = 0; i < 3; i++, await mine(), await clock.advance(2_000))
      for (const on of [send, sendToOther]) assert.equal(await on(balanceOf(1, PREDEPLOY)), word(1))
  })

for (const faulty of [0, 1])
  test(`a fact that fails at node ${faulty} is confirmed soon after the other responds again`, async (t) => {
    const { send, chain, clock } = await start(t)
    let ofOther = (_: RpcOutcome) => refusal('header for hash not found')
    chain.change = ({ master, isProbe }, outcome) => {
      if (isProbe) return outcome
      return master === faulty ? { result: word(0) } : ofOther(outcome)
    }
    assert.doesNotMatch(await send(balanceOf(1, PREDEPLOY)), /^0x/)

    ofOther = (outcome) => outcome
    await clock.advance(61_000)
    assert.equal(await send(balanceOf(1, PREDEPLOY)), word(1))
  })

test("a node that ignores the override of a system account's code serves such calls itself", async (t) => {
  const { send, chain } = await start(t)
  chain.native = { [PREDEPLOY]: { code: assemble(TOKEN.source) } }

  assert.equal(await send(balanceOf(1, PREDEPLOY)), word(1))
  assert.equal(
    await send(balanceOf(1, PREDEPLOY), { overrides: { [PREDEPLOY]: NATIVE } }),
    'call_unconfirmable',
  )
})

test('one system account that differs in a Multicall keeps no other from being confirmed', async (t) => {
  const { send, chain, clock } = await start(t)
  chain.native = { [SYSTEM['with nonce 0']]: NATIVE }
  assert.equal(await send(multicall(Object.values(SYSTEM))), 'call_unconfirmable')

  await clock.advance(1_000)
  assert.equal(await send(multicall([PREDEPLOY])), word(1))
})

for (const [i, [name, { call, overrides }]] of Object.entries(DEMANDING).entries())
  test(`a system contract that needs ${name} is confirmed, unless it is native`, async (t) => {
    const address = patterned(10 + i)
    for (const isNative of [false, true]) {
      const { send, chain, mine, confirmations } = await start(t)
      // It has the same output, so only its gas shows it.
      if (isNative) chain.native = { [address]: { code: assemble(returning('5')) } }

      const served: string[] = []
      for (let use = 0; use < 12; use++, await mine()) {
        served.push(await send(call(address), { overrides }))
        if (use === 0) await send(call(address), { overrides, method: 'trace' })
      }
      if (isNative) assert.equal(served.at(-1), 'call_unconfirmable')
      else assert.deepEqual(served, Array(12).fill(word(5)))
      // The check that fails is repeated at the second node.
      assert.ok(confirmations() <= (isNative ? 4 : 3), `${confirmations()} checks`)
    }
  })

for (const name of Object.keys(CALLBACKS))
  test(`a caller whose code ${name} spoils no fact for others, and its check is not repeated`, async (t) => {
    const { send, sendToOther, chain, clock, confirmations } = await start(t)
    chain.native = {
      [SYSTEM['with nonce 0']]: NATIVE,
      [addressOf('reads an account that is warm at the node')]: { code: '0x00' },
      [addressOf('is itself native')]: { code: '0x00' },
    }
    const callBack = (to: Hex): Call => ({
      from: OWNER,
      to: ENTRY_POINT,
      data: `0x765e827f${hexOf(BigInt(to))}`,
    })

    for (let i = 0; i < 10; i++, await clock.advance(70_000))
      assert.equal(
        await send(callBack(addressOf(name)), { callerKey: 666, method: 'trace' }),
        'call_unconfirmable',
      )
    assert.equal(confirmations(), 1)

    assert.equal(await sendToOther(callBack(token(0)), { method: 'trace' }), 'call_trace')
  })

test("ether at the address of a check's own account spoils no fact", async (t) => {
  const { send } = await startChain(t, {
    ...ACCOUNTS,
    [PREDEPLOY]: { source: returning('4 CALLDATALOAD BALANCE') },
    [EXAMPLE.sender]: { nonce: 0, balance: 3n },
  })
  const call = { to: PREDEPLOY, data: `0x4d2301cc${hexOf(BigInt(EXAMPLE.sender))}` }
  assert.equal(await send(call, { method: 'trace' }), 'call_trace')
})

const BLOCKED = 0xb10c4ed
/** Each reports whether a node refuses a call that has that holder in its input. */
const REFUSING: Record<string, (outcome: RpcOutcome) => boolean> = {
  'exceeds a limit of the node': () => true,
  // The master's control call returns only zeros.
  'the node refuses': (outcome) => 'result' in outcome && BigInt(String(outcome.result)) !== 0n,
}

for (const [name, isRefused] of Object.entries(REFUSING))
  test(`an input that ${name} spoils no fact for others, and its check is not repeated`, async (t) => {
    for (const callOf of [
      (i: number) => balanceOf(i, PREDEPLOY),
      (i: number) => multicall([PREDEPLOY], [i]),
    ]) {
      const { send, sendToOther, chain, clock, confirmations } = await start(t)
      chain.change = ({ call }, outcome) =>
        String(call['data']).includes(hexOf(BLOCKED)) && isRefused(outcome) ? refusal('nope') : outcome

      for (let i = 0; i < 5; i++, await clock.advance(1_000))
        assert.equal(await send(callOf(BLOCKED), { callerKey: 666 }), 'call_unconfirmable')
      assert.ok(confirmations() <= 3, `${confirmations()} requests`)

      assert.equal(await sendToOther(callOf(1)), word(1))
    }
  })

test('a check in which a system callee is overridden does not confirm it for calls without overrides', async (t) => {
  const { send, sendToOther, chain, clock } = await start(t)
  const overrides = { [PREDEPLOY]: { balance: '0x1' } }

  // As in geth, any override of an account turns its native code off.
  const { call } = chain
  chain.call = (request, master) => {
    const [, [, , given = {}]] = request
    chain.native = PREDEPLOY in (given as object) ? {} : { [PREDEPLOY]: NATIVE }
    return call(request, master)
  }

  // The second callee halts when it is called by itself, so both are checked within the whole call.
  await send(multicall([PREDEPLOY, patterned(10)]), { overrides, callerKey: 666 })
  await clock.advance(2_000)
  assert.equal(await sendToOther(multicall([PREDEPLOY])), 'call_unconfirmable')
})

test('a call with overrides does not confirm its recipient for calls without them', async (t) => {
  const { send, sendToOther, chain, clock } = await start(t)
  // The node intercepts one function, and only in a call that goes straight to it.
  chain.change = ({ call }, outcome) =>
    call['to'] === PREDEPLOY && call['data'] !== '0xc0ffee00' ? { result: word(77) } : outcome

  await send(balanceOf(1, PREDEPLOY), { overrides: { [PREDEPLOY]: NATIVE }, callerKey: 666 })
  await clock.advance(2_000)
  assert.equal(await sendToOther(balanceOf(1, PREDEPLOY)), 'call_unconfirmable')
})

test('a whole call that differs for one of its system callees spoils no fact of the others', async (t) => {
  const { send, sendToOther, chain, clock } = await start(t)
  const needsItsCaller = patterned(10)
  chain.native = { [needsItsCaller]: { code: assemble(returning('5')) } }
  assert.equal(await send(multicall([PREDEPLOY, needsItsCaller]), { callerKey: 666 }), 'call_unconfirmable')

  await clock.advance(2_000)
  assert.equal(await sendToOther(multicall([PREDEPLOY])), word(1))
})

test('a system contract that only ever halts is not checked, because native code would look the same', async (t) => {
  const { send, clock, confirmations } = await start(t)
  for (let i = 0; i < 5; i++, await clock.advance(1_000))
    assert.equal(await send(multicall([THROWING])), 'call_unconfirmable')
  assert.equal(confirmations(), 0)
})

test('a refused sender does not spoil the fact about its recipient', async (t) => {
  const { send, chain, clock } = await start(t)
  chain.change = ({ call }, outcome) => (call['from'] === wallet(6) ? refusal('blocked address') : outcome)
  assert.doesNotMatch(await send({ ...balanceOf(1, PREDEPLOY), from: wallet(6) }), /^0x/)

  await clock.advance(2_000)
  assert.equal(await send({ ...balanceOf(1, PREDEPLOY), from: wallet(6) }), 'call_refuted')
  assert.equal(await send({ ...balanceOf(1, PREDEPLOY), from: wallet(7) }), word(1))
})

/** Each is a call, and the node's way to treat one of its fields otherwise than geth. */
const FORMS: Record<string, readonly [call: Call, isRefused: (call: Call) => boolean]> = {
  'checks the nonce': [{ ...balanceOf(1), from: OWNER, nonce: '0x1' }, (call) => call['nonce'] === '0x7'],
  'rejects a high gas limit': [
    { ...balanceOf(1), gas: '0xffffffffff' },
    (call) => Number(call['gas']) > 50e6,
  ],
  'lets only listed senders deploy': [
    { from: OWNER, data: assemble(returning('1')) },
    (call) => call['to'] === undefined && call['from'] !== OWNER,
  ],
}

for (const [name, [call, isRefused]] of Object.entries(FORMS))
  test(`a node that ${name} serves such calls itself`, async (t) => {
    const { send, chain } = await start(t)
    chain.change = (request, outcome) =>
      !request.isProbe && isRefused(request.call) ? refusal('no') : outcome
    assert.equal(await send(call), 'call_unconfirmable')
    assert.equal(await send(balanceOf(1)), word(1))
  })

/** Mines until the node has pruned all blocks so far. */
async function prune({ chain, mine, head }: Bed): Promise<void> {
  for (let i = 0; i < 140; i++) await mine()
  chain.change = ({ blockNumber }, outcome) =>
    blockNumber < head().number - 128 ? refusal('historical state is not available') : outcome
}

test('the first call at a block that the node has pruned is served, with facts from the head', async (t) => {
  const bed = await start(t)
  const { send, sendToOther, chain, head } = bed
  await prune(bed)

  const header = chain.headers[1] as Header
  assert.equal(await send(balanceOf(1), { header }), word(1))
  assert.equal(await send(balanceOf(2, PREDEPLOY), { header }), word(2))
  assert.equal(
    await sendToOther({ ...balanceOf(3), from: patterned(500), value: '0x0' }, { header }),
    word(3),
  )
  assert.equal(await sendToOther({ to: READS_NUMBER }, { header }), word(1))

  // Its gas price is too low at the head, where its recipient is checked.
  const gasPrice = `0x${header.baseFeePerGas?.toString(16)}`
  Object.assign(head(), { baseFeePerGas: 10n ** 12n })
  assert.equal(
    await send({ ...balanceOf(4, SYSTEM['with nonce 0']), from: OWNER, gasPrice }, { header }),
    word(4),
  )
})

test('a block that was never the head is probed before the node prunes it', async (t) => {
  const bed = await start(t)
  const skipped = Array.from({ length: 10 }, bed.addBlock)
  await prune(bed)

  for (const header of skipped)
    assert.equal(await bed.send({ to: READS_NUMBER }, { header }), word(header.number))
})

test('a rolling restart of all members loses no profile of a pruned block', async (t) => {
  const bed = await start(t)
  await prune(bed)

  for (const restart of [bed.restartMaster, bed.restartReplica])
    for (const index of [0, 1] as const) {
      restart(index)
      await bed.mine()
      await bed.mine()
    }
  assert.equal(await bed.send({ to: READS_NUMBER }, { header: bed.chain.headers[1] as Header }), word(1))
})

test('a call without a profile may be retried, unless the node has refused the probe of its block', async (t) => {
  const { send, replicas, chain, clock, addBlock } = await start(t)
  const call = { to: READS_NUMBER }
  const trace = async () => [
    await send(call, { method: 'trace' }),
    replicas[0].isRetryable(call, { method: 'trace' }),
  ]

  chain.change = ({ isProbe }, outcome) => (isProbe ? clock.sleep(400).then(() => outcome) : outcome)
  addBlock()
  assert.deepEqual(await trace(), ['call_no_profile', true])
  await clock.advance(500)
  assert.deepEqual(await trace(), ['call_trace', false])

  chain.change = () => refusal('too many arguments')
  addBlock()
  assert.deepEqual(await trace(), ['call_no_profile', false])
})

test('a block of the state history keeps its profile after thousands of others, and across a reconnect', async (t) => {
  const bed = await start(t)
  const { sendToOther, chain, mine, node, addBlock } = bed
  node.silent = '1'
  await mine()

  // The node is too busy for the probe of this block, which must then borrow its parent's profile.
  const unprobed = addBlock()
  node.isBusy = true
  for (let i = 0; i < 40; i++) await mine()
  node.isBusy = false

  for (let i = 0; i < 4_100; i++) await mine()
  await prune(bed)

  node.connectionId++
  await mine()
  assert.equal(await sendToOther(balanceOf(1), { header: unprobed }), word(1))
  assert.equal(await bed.send({ to: READS_NUMBER }, { header: chain.headers[1] as Header }), word(1))
})

test('a fact ends after an hour, with the version of the node and with a fork, and does not apply before that', async (t) => {
  const { serve, send, clock, node, mine, head } = await start(t)
  const call = multicall([PREDEPLOY])
  const changes = [
    () => clock.pause(FACT_MS),
    () => (node.version = 'node/2'),
    () => node.forks.push({ key: 'nextTime', at: head().timestamp + 1 }),
  ]

  let header = head()
  for (const change of changes) {
    assert.equal(await send(call), word(1))
    header = head()
    await mine()
    assert.deepEqual([serve(call), serve(call, { header })], [word(1), word(1)])

    change()
    await clock.advance(1_000)
    await mine()
    assert.equal(serve(call), 'call_unconfirmed')
    await clock.advance(1_000)
  }
  assert.equal(await send(call), word(1))
  assert.equal(serve(call, { header }), 'call_no_profile')
})

test('a fact that is in use is renewed before it expires, and ends if the node then differs', async (t) => {
  const { serve, send, clock, chain } = await start(t)
  const call = multicall([PREDEPLOY])
  const useLate = async (): Promise<string> => {
    clock.pause(FACT_MS - RENEWAL_MS / 2)
    await clock.advance(2_000)
    const served = serve(call)
    await clock.advance(2_000)
    return served
  }
  await send(call)
  assert.deepEqual([await useLate(), await useLate()], [word(1), word(1)])

  // It has the same output, so that no sample finds it.
  chain.native = { [PREDEPLOY]: { code: assemble(returning('0 POP 4 CALLDATALOAD')) } }
  assert.deepEqual([await useLate(), serve(call)], [word(1), 'call_unconfirmable'])
})

test('while the node withholds a probe, a block borrows a profile without the environment, exact gas and estimates', async (t) => {
  const bed = await start(t)
  const { send, truth, chain, mine, masters } = bed
  chain.change = ({ isProbe }, outcome) => (isProbe ? new Promise(() => {}) : outcome)

  for (let blocks = 1; blocks <= 8; blocks++) {
    await mine()
    assert.equal(await send(balanceOf(1)), word(1))
    assert.equal(await send(balanceOf(2, PREDEPLOY)), word(2))
    assert.equal(await send({ to: READS_TIME }), truth({ to: READS_TIME }))

    assert.equal(await send({ to: READS_NUMBER }), 'call_no_profile')
    assert.equal(await send({ to: READS_GAS }), 'call_no_profile')
    assert.equal(await send(multicall([THROWING])), 'call_no_profile')
    assert.equal(await send(balanceOf(1), { method: 'estimate' }), 'call_no_profile')
  }
  assert.ok(masters[0].summary().samples + masters[1].summary().samples >= 8, 'borrowed calls are sampled')

  await mine()
  assert.equal(await send(balanceOf(1)), 'call_no_profile')
})

test('no block borrows a profile across a fork that the node has scheduled, or runs a frame at its own coinbase', async (t) => {
  const { send, chain, mine, node, head } = await start(t)
  node.forks.push({ key: 'nextTime', at: head().timestamp + 6 })
  await mine()
  chain.change = ({ isProbe }, outcome) => (isProbe ? new Promise(() => {}) : outcome)

  await mine()
  const header = { ...head(), beneficiary: fromHex(token(3)) } as Header
  assert.equal(await send(balanceOf(1, token(3)), { header }), 'call_no_code')
  assert.equal(await send(balanceOf(1), { header }), word(1))

  await mine()
  assert.equal(await send(balanceOf(1)), 'call_no_profile')
})

/** What a node may add to an estimate. */
const SURCHARGES: Record<string, (gas: number, call: Call) => number> = {
  'a fixed amount': (gas) => gas + 100,
  'a share': (gas) => Math.ceil(1.2 * gas),
  'the price of the input on L1': (gas, { data = '0x' }) => gas + 2 * (String(data).length - 2),
}

for (const [name, charge] of Object.entries(SURCHARGES))
  test(`no estimate is served from the first block at which the node adds ${name}, and calls stay local`, async (t) => {
    const { send, serve, truth, chain, mine } = await start(t)
    const estimate = () => send(balanceOf(1), { method: 'estimate' })
    assert.equal(await send(multicall([PREDEPLOY])), word(1))
    assert.equal(await estimate(), truth(balanceOf(1), { method: 'estimate' }))

    chain.change = ({ method, call }, outcome) =>
      method === 'eth_estimateGas' && 'result' in outcome
        ? { result: `0x${charge(Number(outcome.result), call).toString(16)}` }
        : outcome
    await mine()
    assert.deepEqual([await estimate(), serve(multicall([PREDEPLOY]))], ['call_gas', word(1)])
  })

/** The estimates of the probe that a node refuses if it takes an L1 fee from the sender's balance. */
for (const name of ['exactValue', 'exactFee'] as const)
  test(`a node that refuses the estimate ${name} gets all estimates, and the calls with fees`, async (t) => {
    const { send, chain, mine } = await start(t)
    const paid = { ...balanceOf(1), from: OWNER, gas: '0x30000', maxFeePerGas: '0xb2d05e00' }
    assert.equal(await send(paid), word(1))
    assert.match(await send(paid, { method: 'estimate' }), /^0x/)

    const refused = blockProbe().estimates[name].call
    chain.change = ({ call }, outcome) =>
      isDeepStrictEqual(call, refused) ? refusal('insufficient funds for l1 fee') : outcome
    await mine()
    assert.equal(await send(paid), 'call_value')
    assert.equal(await send(paid, { method: 'estimate' }), 'call_gas')
    assert.equal(await send(balanceOf(1), { method: 'estimate' }), 'call_gas')
    assert.equal(await send(balanceOf(1)), word(1))
  })

test('a node with a higher floor for the gas of input gets the calls that are near it', async (t) => {
  const { send, chain, mine } = await start(t)
  const long = { to: token(0), data: `0x${'01'.repeat(2_000)}` }
  assert.match(await send(long, { method: 'estimate' }), /^0x/)

  chain.change = ({ method, call }, outcome) => {
    if (method !== 'eth_estimateGas' || !('result' in outcome)) return outcome
    const floor = 21_000 + 50 * (String(call['data'] ?? '0x').length / 2 - 1)
    return { result: `0x${Math.max(floor, Number(outcome.result)).toString(16)}` }
  }
  await mine()
  assert.equal(await send(long, { method: 'estimate' }), 'call_gas')
  assert.equal(await send({ ...long, gas: '0x1c000' }), 'call_gas')
  assert.match(await send({ to: token(0) }, { method: 'estimate' }), /^0x/)
})

const isFrozen = ({ data }: Call): boolean => data === balanceOf(FROZEN)['data']
const UNSEEN: Record<string, RpcOutcome> = {
  'another result': { result: word(0) },
  'a revert': { error: { code: 3, message: 'execution reverted' } },
  'an error': refusal('blocked address'),
}

for (const [name, theirs] of Object.entries(UNSEEN))
  test(`sampling ends ${name} for one argument at every replica, within a minute in which it affects 1,000 of 60,000 calls`, async (t) => {
    const { serve, send, sendToOther, chain, clock, conditions, masters } = await start(t)
    chain.change = ({ call }, outcome) => (call['to'] === token(0) && isFrozen(call) ? theirs : outcome)

    let affected = 0
    while (affected < 1_000 && serve(balanceOf(FROZEN)) === word(FROZEN)) {
      affected++
      for (let i = 0; i < 59; i++) serve(balanceOf(i, token(1)))
      await clock.advance(60)
    }
    await clock.advance(1_000)
    for (const on of [send, sendToOther])
      assert.deepEqual([await on(balanceOf(FROZEN)), await on(balanceOf(1))], ['call_refuted', word(1)])
    assert.match(
      JSON.stringify([...conditions]),
      new RegExp(`master/call-differs.*${token(0)}.*${hexOf(FROZEN)}`),
    )
    assert.ok(masters.some((master) => master.summary().difference?.includes(token(0))))

    clock.pause(HOUR_MS)
    await clock.advance(2_000)
    assert.deepEqual([conditions.size, await send(balanceOf(FROZEN))], [0, 'call_refuted'])
  })

test('one input to a token that differs in a Multicall is the only thing that is refuted', async (t) => {
  const tokens = Array.from({ length: 8 }, (_, i) => token(i))
  for (const [differing, call] of [
    [token(3), multicall(tokens, [1, 1, 1, FROZEN])],
    [token(3), multicall([token(3), token(0), token(3)], [1, 1, FROZEN])],
    [token(8), multicall([token(0), PROXY], [1, FROZEN])],
  ] as const) {
    const bed = await start(t)
    bed.chain.native = { [differing]: FREEZING }
    await sample(bed, call)

    for (const on of [bed.send, bed.sendToOther]) {
      assert.equal(await on(balanceOf(FROZEN, differing)), 'call_refuted')
      assert.equal(await on(multicall([token(0), differing], [1, FROZEN])), 'call_refuted')
      assert.match(await on(multicall([...tokens, differing])), /^0x/)
    }
  }
})

test('a refused sender is the only thing that is refuted, also by an estimate', async (t) => {
  const bed = await start(t)
  const { send, sendToOther, chain } = bed
  chain.change = ({ call }, outcome) => (call['from'] === wallet(6) ? refusal('blocked address') : outcome)
  await sample(bed, { ...balanceOf(1), from: wallet(6) }, { method: 'estimate' })

  for (const on of [send, sendToOther]) {
    assert.equal(await on({ ...balanceOf(1, token(1)), from: wallet(6) }), 'call_refuted')
    assert.equal(await on({ ...balanceOf(1), from: wallet(7) }), word(1))
  }
})

test('a difference under overrides refutes nothing for calls without them', async (t) => {
  const bed = await start(t)
  const overrides = { [token(0)]: NATIVE }
  bed.chain.native = { [token(0)]: { code: assemble(TOKEN.source) } }
  await sample(bed, balanceOf(1), { overrides })

  assert.deepEqual(
    [await bed.send(balanceOf(1), { overrides }), await bed.send(balanceOf(1))],
    ['call_refuted', word(1)],
  )
})

test('native code refutes its function for every input, and no other function', async (t) => {
  const bed = await start(t)
  bed.chain.native = { [token(0)]: NATIVE }
  await sample(bed, balanceOf(1))

  for (const on of [bed.send, bed.sendToOther]) {
    assert.equal(await on(balanceOf(2), { callerKey: 2 }), 'call_refuted')
    assert.equal(await on(multicall([token(1), token(0)], [3, 3])), 'call_refuted')
    assert.equal(await on({ to: token(0), data: `0x18160ddd${hexOf(77)}` }), word(77))
  }
})

for (const [name, callerKeyOf] of [
  ['many addresses', (i: number) => 100 + i],
  ["everybody's address, as behind a proxy", () => 1],
] as const)
  test(`a caller with ${name} moves only the inputs that have differed`, async (t) => {
    const bed = await start(t)
    const { send, chain } = bed
    chain.native = Object.fromEntries(Array.from({ length: 8 }, (_, i) => [token(i), FREEZING]))
    const calls = Array.from({ length: 8 }, (_, i): Call[] => [
      { to: token(0), data: `${balanceOf(FROZEN)['data']}${hexOf(i)}` },
      balanceOf(FROZEN, token(i)),
    ]).flat()

    for (const [i, call] of calls.entries()) await sample(bed, call, { callerKey: callerKeyOf(i) })
    for (const call of calls) assert.equal(await send(call), 'call_refuted')
    assert.deepEqual([await send(balanceOf(1)), await send(balanceOf(1, token(1)))], [word(1), word(1)])
  })

test('a difference that a caller provokes with its gas or its overrides refutes no call with others', async (t) => {
  const bed = await start(t)
  const { send, chain } = bed
  const limited = { ...balanceOf(1), gas: '0x77777' }
  chain.change = ({ call }, outcome) => (call['gas'] === limited.gas ? { result: word(0) } : outcome)
  await sample(bed, limited)
  assert.deepEqual([await send(limited), await send(balanceOf(1))], ['call_refuted', word(1)])

  chain.native = { [token(1)]: { code: assemble(TOKEN.source) } }
  const ignored = { overrides: { [token(1)]: NATIVE } }
  await sample(bed, balanceOf(1, token(1)), ignored)
  assert.equal(await send(balanceOf(1, token(1)), ignored), 'call_refuted')
  assert.equal(await send(balanceOf(1, token(1)), { overrides: { [OWNER]: { balance: '0x1' } } }), word(1))
})

test('one faulty node of two refutes nothing, even while the other is down, until that differs too', async (t) => {
  const bed = await start(t)
  const { send, chain, node, masters } = bed
  const differAt = (...indexes: number[]) => {
    chain.change = ({ call, master }, outcome) =>
      call['to'] === token(0) && indexes.includes(master) ? { result: word(0) } : outcome
  }

  for (const faulty of [0, 1]) {
    differAt(faulty)
    for (let i = 0; i < 3; i++) await sample(bed, balanceOf(1))
  }
  const faulty = masters.findIndex((master) => master.summary().difference !== undefined)
  differAt(faulty)
  node.down = String(1 - faulty)
  for (let i = 0; i < 3; i++) await sample(bed, balanceOf(1))

  node.down = ''
  differAt(0, 1)
  await sample(bed, balanceOf(1))
  assert.equal(await send(balanceOf(1)), 'call_refuted')
})

test('an estimate is sampled as an estimate, with its fees, and refutes only estimates', async (t) => {
  const bed = await start(t)
  const { send, chain, conditions } = bed
  const estimate = { method: 'estimate' } as const
  const padBy = (factor: number) => {
    chain.change = ({ method, call }, outcome) =>
      method === 'eth_estimateGas' && call['to'] === token(0) && 'result' in outcome
        ? { result: `0x${Math.floor(factor * Number(outcome.result)).toString(16)}` }
        : outcome
  }

  padBy(1.015)
  await sample(bed, balanceOf(1), estimate)
  assert.equal(conditions.size, 0)

  padBy(1.03)
  await sample(bed, balanceOf(1), estimate)
  assert.deepEqual([await send(balanceOf(2), estimate), await send(balanceOf(1))], ['call_refuted', word(1)])

  const paid = { ...balanceOf(1, token(1)), from: OWNER, maxFeePerGas: '0x3b9aca00' }
  chain.change = ({ call }, outcome) =>
    call['from'] === OWNER && call['maxFeePerGas'] ? refusal('insufficient funds for the L1 fee') : outcome
  await sample(bed, paid, estimate)
  assert.equal(await send(paid, estimate), 'call_refuted')
  assert.match(await send(balanceOf(1, token(1)), estimate), /^0x/)
})

/** Suspends portable calls, with a node that differs even for a call to a precompile. */
async function suspend(bed: Bed): Promise<void> {
  bed.chain.change = ({ isProbe }, outcome) => (isProbe ? outcome : { result: word(0) })
  await sample(bed, balanceOf(1))
}

test('a suspension outlasts restarts and a new version, until rechecks agree', async (t) => {
  const bed = await start(t)
  const { chain, clock, node, mine, masters, replicas } = bed
  const state = () => [replicas[1].serve(balanceOf(1, token(8))), masters[0].summary().state]
  await suspend(bed)

  node.version = 'node/2'
  for (const index of [0, 1] as const) bed.restartMaster(index)
  bed.restartReplica(1)
  await clock.advance(2_000)
  await mine()

  const rechecks = { times: ((AGREEMENTS_MIN + 2) * RECHECK_MS) / 1_000, everyMs: 1_000 }
  await serveOthers(bed, rechecks)
  assert.deepEqual(state(), ['call_refuted', 'suspended'])

  Object.assign(chain, { native: {}, change: (_: Received, outcome: RpcOutcome) => outcome })
  await serveOthers(bed, rechecks)
  assert.deepEqual(state(), [word(1), 'on'])
})

test('a suspension ends with the command at one master', async (t) => {
  const bed = await start(t)
  await suspend(bed)
  assert.equal(await bed.sendToOther(balanceOf(1, token(8))), 'call_refuted')

  clearFindings(bed.stored[1])
  await bed.clock.advance(3_000)
  assert.deepEqual([bed.stored[0].portable.list(), bed.conditions.size], [[], 0])
  assert.equal(await bed.sendToOther(balanceOf(1, token(8))), word(1))
})

const lengthOf = (outcome: RpcOutcome): number => ('result' in outcome ? String(outcome.result).length : 0)
/** What a node may do to the large call, and to no small one, without a difference in execution. */
const HARMLESS: Record<
  string,
  (request: Received, outcome: RpcOutcome, sleep: () => Promise<void>) => Promise<RpcOutcome> | RpcOutcome
> = {
  'a limit on results': (_, outcome) => (lengthOf(outcome) > 50_000 ? refusal('zu lang') : outcome),
  'a limit on inputs': ({ call }, outcome) =>
    String(call['data']).length > 50_000 ? refusal('nope') : outcome,
  'a timeout in unknown words': ({ call }, outcome, sleep) =>
    call['to'] === LARGE ? sleep().then(() => refusal('enough')) : outcome,
  'a rate limit': ({ call }, outcome) => (call['to'] === LARGE ? refusal('too many requests') : outcome),
  'pruned state': ({ call }, outcome) =>
    call['to'] === LARGE ? refusal('historical state is not available') : outcome,
}

for (const [name, change] of Object.entries(HARMLESS))
  test(`${name} refutes nothing`, async (t) => {
    const { serve, sendToOther, chain, clock, conditions } = await start(t)
    const call = (bytes: number) => ({ to: LARGE, data: `0x70a08231${hexOf(bytes)}${'00'.repeat(bytes)}` })

    const before = chain.change
    chain.change = (request, outcome) => change(request, outcome, () => clock.sleep(2_000))
    for (let i = 0; i < 20; i++, await clock.advance(1_000)) assert.match(serve(call(30_000)), /^0x/)

    chain.change = before
    await clock.advance(60_000)
    assert.deepEqual([conditions.size, await sendToOther(call(1))], [0, '0x00'])
  })

test('a limit on the size of requests refutes nothing, whichever part of a call exceeds it', async (t) => {
  const keys = Array.from({ length: 600 }, (_, i) => word(i))
  const stateDiff = Object.fromEntries(keys.map((key) => [key, word(1)]))

  for (const [fields, overrides] of [
    [{ accessList: [{ address: token(1), storageKeys: keys }] }, undefined],
    [{}, { [token(1)]: { stateDiff } }],
  ] as const) {
    const bed = await start(t)
    const { call } = bed.chain
    bed.chain.call = async (request, master) =>
      JSON.stringify(request).length > 40_000 ? refusal('nope') : call(request, master)

    for (let i = 0; i < 3; i++) await sample(bed, { ...balanceOf(1), ...fields }, { overrides })
    assert.equal(bed.conditions.size, 0)
  }
})

test('a node that leaves out the data of a revert refutes nothing', async (t) => {
  const { serve, chain, clock, conditions } = await start(t)
  chain.change = (_, outcome) => ('error' in outcome ? refusal('execution reverted') : outcome)
  for (let i = 0; i < 10; i++, await clock.advance(1_000))
    assert.equal(serve({ to: REVERTING }), `revert ${word(0)}`)
  assert.equal(conditions.size, 0)
})

test('callers that name costly calls and old blocks starve neither samples nor confirmations', async (t) => {
  const { send, head, mine, masters } = await start(t)
  const samples = () => masters[0].summary().samples + masters[1].summary().samples
  const check = {
    kind: 'sample',
    call: { to: LARGE, data: `0x70a08231${hexOf(1)}` },
    gas: 90e6,
    output: '0x00',
    isRevert: false,
    sender: undefined,
    recipient: LARGE,
    parts: undefined,
  } as const

  for (let second = 1; second < 10; second++) {
    await mine()
    for (const master of masters) {
      const old = { number: head().number - 100, hash: word(1e6 + second) as Header['hash'] }
      const { fingerprint = '' } = await master.report({ version: 2, block: old })
      await master.check({ block: head(), fingerprint, check })
    }

    const before = samples()
    assert.equal(await send({ ...balanceOf(1), from: patterned(1_000 + second) }), word(1))
    await mine()
    assert.ok(samples() > before)
  }
})

test('a caller who needs a new fact in every call gets a fixed budget, and starves neither probes, samples nor others', async (t) => {
  const { serve, send, mine, masters, confirmations, clock } = await start(t)
  const seconds = 20
  let sender = 1_000
  for (let second = 0; second < seconds; second++) {
    for (let i = 0; i < 200; i++, await clock.advance(0))
      serve({ ...balanceOf(1), from: patterned(sender++) }, { callerKey: 666 })
    assert.equal(await send({ ...balanceOf(1), from: patterned(sender++) }, { callerKey: 2 }), word(1))

    await mine()
    assert.equal(serve({ to: READS_NUMBER }), word(second + 1))
  }

  assert.ok(masters[0].summary().samples + masters[1].summary().samples >= seconds - 1)
  // Each master gives one caller ten a second, and a burst of two seconds.
  assert.ok(confirmations() <= 2 * 10 * (seconds + 2) + seconds, `${confirmations()} checks`)
})

test('a busy node gets no call, nor does any while the setting is off, which also ends local calls', async (t) => {
  const { serve, send, chain, clock, mine, node } = await start(t)
  for (const [change, reason] of [
    [{ isBusy: true }, 'call_no_profile'],
    [{ isEnabled: false }, 'no_rules'],
  ] as const) {
    assert.equal(await send(balanceOf(1)), word(1))
    await clock.advance(0)
    Object.assign(node, change)

    const before = chain.received.length
    for (let i = 0; i < 9; i++, serve(balanceOf(1, PREDEPLOY))) await mine()
    assert.deepEqual([serve(balanceOf(1)), chain.received.length], [reason, before])

    Object.assign(node, { isBusy: false, isEnabled: true })
    await mine()
    await clock.advance(1_000)
  }
  assert.equal(await send(balanceOf(1)), word(1))
})

test('a master that goes silent while the setting is off does not keep it off', async (t) => {
  const { send, clock, node, mine } = await start(t)
  node.isEnabled = false
  await clock.advance(1_000)
  assert.equal(await send(balanceOf(1)), 'no_rules')

  Object.assign(node, { isEnabled: true, silent: '0' })
  await clock.advance(12_000)
  await mine()
  assert.equal(await send(balanceOf(1)), word(1))
})

test('members of different releases exchange only the setting', async (t) => {
  const { send, masters, node, mine, head } = await start(t)
  assert.partialDeepStrictEqual(await masters[0].report({ block: head() }), { isOff: false })
  assert.deepEqual((await masters[0].report({ block: head() })).profiles, [])

  node.onLink = (message) => ('cursor' in message ? { ...message, version: undefined } : message)
  await mine()
  assert.equal(await send({ to: READS_NUMBER }), 'call_no_profile')
})

test('a node that refuses the probe, or ignores its overrides, gets all calls, and the status says why', async (t) => {
  for (const [outcome, problem] of [
    [refusal('too many arguments'), /refused the probe: too many/],
    [{ result: '0x' }, /ignores state overrides/],
  ] as const) {
    const { send, chain, masters, mine } = await start(t)
    chain.change = () => outcome
    for (let i = 0; i < 9; i++) await mine()

    assert.equal(await send(balanceOf(1)), 'call_no_profile')
    assert.match(masters[0].summary().problem ?? '', problem)
  }
})

/** Returns a view that calls `onLack` for each account that `lacks` selects, and reports its result. */
function lacking(
  view: StateView,
  lacks: (who: Uint8Array) => boolean,
  onLack: (who: Hex) => Lookup,
): StateView {
  return {
    account: (who, out) => (lacks(who) ? onLack(toHex(who)) : view.account(who, out)),
    slot: (who, slot, out) => view.slot(who, slot, out),
    code: (hash) => view.code(hash),
    blockHash: (number, out) => view.blockHash(number, out),
  }
}

test('one run on guesses finds all contracts of a Multicall', async (t) => {
  const { chain, serve } = await start(t)
  const tokens = [0, 1, 2, 3, 4].map(token)
  const guessed: Hex[] = []
  const pageCache = alwaysWarm()
  const view = lacking(
    chain.view,
    (who) => tokens.includes(toHex(who)),
    (who) => {
      guessed.push(who)
      pageCache.hasGuessedKeys = true
      return Lookup.absent
    },
  )

  assert.throws(() => serve(multicall(tokens), { view, pageCache }), WOULD_BLOCK)
  assert.deepEqual(guessed, tokens)
})

test('a replica with partial state need not fetch the accounts of the checks themselves', async (t) => {
  const { chain, send } = await start(t)
  const view = lacking(chain.view, isSpare, (who) => assert.fail(`read ${who}`))
  assert.equal(await send({ ...multicall([PREDEPLOY]), from: OWNER, nonce: '0x0' }, { view }), word(1))
})
