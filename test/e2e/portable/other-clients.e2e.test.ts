/**
 * Portable calls beside the real clients of other chains, under the shipped entries with only the chain ID and the
 * genesis replaced: no result differs, and most calls stay off the node.
 */
import assert from 'node:assert/strict'
import test, { type TestContext } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { balanceOf, transfer } from '#test/bench/workload/calls.ts'
import { holder, type World } from '#test/bench/workload/world.ts'
import { BOR_TIP, startBor } from '#test/e2e/chains/bor-devnet.ts'
import { startBsc } from '#test/e2e/chains/bsc-devnet.ts'
import { OpDevnet } from '#test/e2e/chains/op-devnet.ts'
import { startBase } from '#test/e2e/execution-clients/base-devnet.ts'
import { startOpReth } from '#test/e2e/execution-clients/op-reth-devnet.ts'
import { type Hex, toHex } from '#test/e2e/geth/devnet.ts'
import { result } from '#test/support/json-rpc.ts'
import { shippedEntry } from '#test/support/known-chain.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled } from '#test/support/wait.ts'
import { adversarialCalls, applicationCalls, type Call, mixCalls, openBed } from './bed.ts'
import { attach, type Endpoints, isLocal, localShare, untilServed } from './cluster.ts'
import { USER } from './programs.ts'

const timeout = scaled(1_200_000)
const WAIT_MS = 60_000
const CONFIRMATION_MS = 3_000
const LOCAL_SHARE_MIN = 0.95

/** Includes a transaction in a block. */
type Mine = (transaction: Hex) => Promise<unknown>

test('calls equal those of BNB Smart Chain, and the mix stays off the node', {
  ...needs('geth', 'bsc'),
  timeout,
}, async (t) => {
  const { alloc, world } = await openBed()
  await using stack = new AsyncDisposableStack()
  const { ipc, http, genesisFile, mine } = stack.use(await startBsc(alloc))
  const entry = shippedEntry('BNB Smart Chain')
  const endpoints = await attach({ client: `ipc:${ipc}`, http, genesisFile, rules: 'unknown', entry }, stack)
  await checkCalls(t, endpoints, { world, mine: (transaction) => mine([transaction]) })
})

test('calls equal those of op-geth with its rules hidden, and the mix stays off the node', {
  ...needs('geth', 'op-geth'),
  timeout,
}, async (t) => {
  const { alloc, world } = await openBed()
  await using stack = new AsyncDisposableStack()
  const net = stack.adopt(await OpDevnet.start(alloc, 'portable'), (one) => one.stop())
  const [node] = net.nodes
  await node.stop()
  node.settings = { ...node.settings, args: ['--maxpeers', '5'] } // for the replica's state sync
  await node.start()
  const entry = shippedEntry('OP Mainnet')
  const endpoints = await attach(
    { client: node.webSocket, http: node.http, genesisFile: net.genesisFile, rules: 'hidden', entry },
    stack,
  )
  await checkCalls(t, endpoints, { world, mine: (transaction) => net.produce({ txs: [transaction] }) })
})

test("calls equal those of Base's node, and the mix stays off the node", {
  ...needs('geth', 'base-binary'),
  timeout,
}, async (t) => {
  const { alloc, world } = await openBed()
  await using stack = new AsyncDisposableStack()
  const net = await startBase(stack, alloc)
  const { ipc, http, settings } = net.node
  const entry = shippedEntry('Base')
  const endpoints = await attach(
    { client: `ipc:${ipc}`, http, genesisFile: settings.genesisFile, rules: 'unknown', entry },
    stack,
  )
  await checkCalls(t, endpoints, { world, mine: (transaction) => net.produce([transaction]) })
})

test('calls equal those of op-reth at Lagoon, and the mix stays off the node', {
  ...needs('geth', 'op-reth-binary'),
  timeout,
}, async (t) => {
  const { alloc, world } = await openBed()
  await using stack = new AsyncDisposableStack()
  const net = await startOpReth(stack, alloc, 0)
  const { ipc, http, settings } = net.node
  const entry = shippedEntry('OP Mainnet', 'op-reth')
  const endpoints = await attach(
    { client: `ipc:${ipc}`, http, genesisFile: settings.genesisFile, rules: 'unknown', entry },
    stack,
  )
  await checkCalls(t, endpoints, { world, mine: (transaction) => net.produce([transaction]) })
})

test('calls equal those of bor with its rules hidden, and the mix stays off the node', {
  ...needs('geth', 'bor-binary'),
  timeout,
}, async (t) => {
  const { alloc, world } = await openBed()
  await using stack = new AsyncDisposableStack()
  const { ipc, http, genesisFile, mine } = stack.use(await startBor(alloc))
  const entry = shippedEntry('Polygon PoS')
  const endpoints = await attach({ client: `ipc:${ipc}`, http, genesisFile, rules: 'hidden', entry }, stack)
  await checkCalls(t, endpoints, { world, mine: (transaction) => mine([transaction]) })
})

async function checkCalls(
  t: TestContext,
  endpoints: Endpoints,
  { world, mine }: { readonly world: World; readonly mine: Mine },
): Promise<void> {
  const report = (what: string, share: number): void =>
    t.diagnostic(`${what}: ${(100 * share).toFixed(1)} % local`)
  const changing = balanceOf(0, holder(0))
  /** Changes the result of `changing` in a new block, and waits until the gateway serves it. */
  const advance = async (): Promise<number> => {
    const nonce = Number(await result(endpoints.node, 'eth_getTransactionCount', [USER.address, 'latest']))
    await mine(await USER.sign({ ...transfer(0, holder(0), 1n), nonce, tip: BOR_TIP }))
    return untilServed(endpoints)
  }

  // These are the cluster's first calls. Those that await the first probe or a confirmation count as forwarded.
  const shares: number[] = []
  for (const seed of ['first', 'second', 'third']) {
    await advance()
    shares.push(await localShare(endpoints, mixCalls(world, seed)))
    report(`the ${seed} 509 calls of the mix`, shares.at(-1) ?? 0)
  }
  assert.ok(shares.reduce((sum, share) => sum + share) / shares.length >= LOCAL_SHARE_MIN, `${shares}`)

  const applications = applicationCalls(world)
  for (const [kind, calls] of Object.entries({ ...applications, ...adversarialCalls(world) })) {
    await advance()
    const share = await confirmedShare(endpoints, calls)
    report(`${kind}, once confirmed`, share)
    assert.ok(share > 0, `${kind}: every call was forwarded, so nothing was compared`)
  }
  for (const kind of ['zeroValue', 'zeroGasPrice', 'zeroFeeCaps'])
    await untilLocal(kind, () => isLocal(endpoints, applications[kind] ?? assert.fail()))
  await untilLocal('a batch', () => isLocal(endpoints, mixCalls(world, 'first').slice(0, 20)))

  const older = toHex(Number(await result(endpoints.gateway, 'eth_blockNumber')))
  await advance()
  await untilLocal('a call at an older block', () => isLocal(endpoints, changing, older))
  report('the mix at an older block', await localShare(endpoints, mixCalls(world, 'older'), older))
}

/**
 * Repeats the calls that are forwarded for as long as more of them become local, and returns the share of those. The
 * node's budget allows only about ten new system accounts a second.
 */
async function confirmedShare(endpoints: Endpoints, calls: readonly Call[]): Promise<number> {
  for (let pending = calls; ; await sleep(scaled(CONFIRMATION_MS))) {
    const forwarded: Call[] = []
    for (const call of pending) if (!(await isLocal(endpoints, call))) forwarded.push(call)
    const isSettled = pending !== calls && forwarded.length === pending.length
    if (isSettled || forwarded.length === 0) return 1 - forwarded.length / calls.length
    pending = forwarded
  }
}

/** Repeats a request until it stays local. Unlike `waitFor`, it does not retry after a wrong result. */
async function untilLocal(what: string, send: () => Promise<boolean>): Promise<void> {
  for (const endMs = performance.now() + scaled(WAIT_MS); !(await send()); await sleep(100))
    assert.ok(performance.now() < endMs, `${what} is still forwarded`)
}
