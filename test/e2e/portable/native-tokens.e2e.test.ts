/**
 * The reads of native tokens beside the real nodes, whose factories create the tokens. With UPDATE=1 the recordings
 * that native-tokens.test.ts replays are made again.
 */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { MapState } from '#ethereum/evm/testing/map-state.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import type { Hex } from '#base/lib/bytes.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import { startBsc } from '#test/e2e/chains/bsc-devnet.ts'
import { startBase } from '#test/e2e/execution-clients/base-devnet.ts'
import { compress } from '#test/e2e/execution-clients/base-recorder.ts'
import type { Alloc } from '#test/e2e/geth/devnet.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { result, rpcCall } from '#test/support/json-rpc.ts'
import {
  activationAlloc,
  creationOf,
  type NewToken,
  slotOf,
  textSlot,
  tokenInput,
  type TokenStandard,
} from '#test/support/native-tokens.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled } from '#test/support/wait.ts'
import { type Served, startMembers } from './members.ts'
import {
  assertServed,
  HOLDER,
  type Recording,
  recordingPath,
  servedCalls,
  SPENDER,
  type TokenCall,
} from './native-token-calls.ts'

const timeout = scaled(300_000)
const METHODS = { call: 'eth_call', estimate: 'eth_estimateGas' } as const
const EVEREST_BLOCK = 5
const STRING_WORDS_MAX = 8

/** Their strings have the lengths at which the storage changes its form, and the longest that is served. */
const TOKENS: readonly NewToken[] = [
  { name: 'n'.repeat(32), symbol: `${'ü'.repeat(15)}s`, decimals: 18 },
  { name: '', symbol: 's'.repeat(256), decimals: 6 },
  { name: 'A stablecoin whose name takes a third word of its storage, in part', symbol: 'USD' },
]

test("replicas serve the reads of B20 tokens as Base's node does, until Everest changes their gas", {
  ...needs('base-binary'),
  timeout,
}, async () => {
  await using stack = new AsyncDisposableStack()
  const { alloc, transactions, tokens } = await planTokens('B20')
  const net = await startBase(stack, alloc, EVEREST_BLOCK)
  await net.produce(transactions)
  await checkReads('B20', net.node.http, tokens)

  while (net.head.number < EVEREST_BLOCK) await net.produce()
  await using members = await startBeside(net.node.http, await readAccounts('B20', net.node.http, tokens))
  for (const call of tokens.flatMap((token) => servedCalls('B20', token)))
    assert.match(await members.send(call), /^call_/, call.name)
  assert.equal(await members.send(servedCalls('B20', tokens[0] as Hex)[0] as TokenCall), 'call_unconfirmable')
})

test("replicas serve the reads of CAS20 tokens as BNB Smart Chain's node does", {
  ...needs('bsc-jenner'),
  timeout,
}, async () => {
  const { alloc, transactions, tokens } = await planTokens('CAS20')
  await using bsc = await startBsc(alloc)
  await bsc.mine(transactions)
  await checkReads('CAS20', bsc.http, tokens)
})

/** Returns the accounts of a genesis, and the transactions that then create `TOKENS`. */
async function planTokens(standard: TokenStandard) {
  const holder = new Wallet('token holder')
  const transactions: Hex[] = []
  const tokens: Hex[] = []
  for (const [i, details] of TOKENS.entries()) {
    const calls = [tokenInput('mint', HOLDER, 1_000 + i), tokenInput('mint', `0x${'12'.repeat(20)}`, 7)]
    const { to, data, token } = creationOf(standard, details, { creator: HOLDER, calls })
    transactions.push(await holder.sign({ to, data }))
    transactions.push(await holder.sign({ to: token, data: tokenInput('approve', SPENDER, 500 + i) }))
    tokens.push(token)
  }
  return { alloc: { ...activationAlloc(standard), ...fund(holder) }, transactions, tokens }
}

async function checkReads(standard: TokenStandard, url: string, tokens: readonly Hex[]): Promise<void> {
  const accounts = await readAccounts(standard, url, tokens)
  await using members = await startBeside(url, accounts)

  const exchanges: Recording['exchanges'][number][] = []
  for (const call of tokens.flatMap((token) => servedCalls(standard, token))) {
    const params = [call.call, members.blockHash, call.overrides ?? {}]
    const exchange = { ...call, response: String(await result(url, METHODS[call.method], params)) }
    assertServed(await members.send(call), exchange)
    exchanges.push(exchange)
  }

  const recording: Recording = {
    client: String(await result(url, 'web3_clientVersion')),
    accounts,
    exchanges,
  }
  if (process.env['UPDATE']) writeFileSync(recordingPath(standard), compress(JSON.stringify(recording)))
}

/** Reads the tokens' accounts from a node, with the slots that their reads need. */
async function readAccounts(standard: TokenStandard, url: string, tokens: readonly Hex[]): Promise<Alloc> {
  const texts = [slotOf(standard, 'name'), slotOf(standard, 'symbol')]
  const slots = [
    ...texts.flatMap((slot) => [
      slot,
      ...Array.from({ length: STRING_WORDS_MAX }, (_, i) => textSlot(slot, i)),
    ]),
    slotOf(standard, 'decimals'),
    slotOf(standard, 'totalSupply'),
    slotOf(standard, 'balances', HOLDER),
    slotOf(standard, 'allowances', HOLDER, SPENDER),
  ]

  const accounts: Alloc = {}
  for (const token of tokens) {
    const read = (method: string, ...slot: Hex[]) =>
      result(url, method, [token, ...slot, 'latest']) as Promise<Hex>
    const values = await Promise.all(
      slots.map(async (slot) => [slot, await read('eth_getStorageAt', slot)] as const),
    )
    const storage = Object.fromEntries(values.filter(([, value]) => BigInt(value) !== 0n))
    assert.ok(Object.keys(storage).length >= 5, `${token} has been created`)

    const nonce = await read('eth_getTransactionCount')
    accounts[token] = { balance: '0x0', nonce, code: await read('eth_getCode'), storage }
  }
  return accounts
}

/** Starts members at a node's head, with these accounts as their whole state. */
async function startBeside(url: string, alloc: Alloc) {
  const block = (await result(url, 'eth_getBlockByNumber', ['latest', false])) as Record<string, Hex>
  const { gasLimit, hash, parentHash } = block
  const genesis = parseGenesis(JSON.stringify({ config: { chainId: 1 }, gasLimit, difficulty: '0x1', alloc }))
  const header = { ...genesis.header, hash, parentHash, number: Number(block['number']) } as Header

  const members = startMembers(
    {
      headers: Array<Header>(header.number + 1).fill(header),
      view: MapState.fromGenesis(genesis),
      call: ([method, params]) => rpcCall(url, method, params) as Promise<RpcOutcome>,
    },
    createClock(),
  )
  // Leave out the samples, which would hide a wrong result by refuting it.
  members.node.onLink = (message) =>
    JSON.stringify(message).includes('"kind":"sample"') ? { ...message, fingerprint: 'none' } : message

  return {
    blockHash: hash,
    /** Repeats a call while its profile or its facts are on their way. */
    async send({ method, call, overrides }: TokenCall): Promise<Served> {
      for (let tries = 1; ; tries++) {
        const served = await members.replicas[0].send(call, { method, overrides })
        if (tries === 100 || !/no_profile|unconfirmed/.test(served)) return served
        await sleep(100)
      }
    },
    [Symbol.asyncDispose]: members[Symbol.asyncDispose],
  }
}
