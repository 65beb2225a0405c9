/**
 * Records what a real reth notifies and answers on a short chain that geth builds, and replays it. Each block of the
 * chain changes code or deletes state in another way. The recording is gzipped JSON.
 */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { createInterface } from 'node:readline'
import { gunzipSync, gzipSync } from 'node:zlib'
import { getContractAddress } from 'viem'
import type { RpcOutcome } from '#master/client/calls.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { type BuiltBlock, Devnet, type Hex } from '#test/e2e/geth/devnet.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { socketRequest, socketResult } from '#test/support/socket-rpc.ts'

export interface Recording {
  /** The result of `web3_clientVersion`. */
  readonly version: string
  /** The text of the genesis file. */
  readonly genesis: string
  readonly steps: readonly Step[]
}

/** One forkchoice update. */
export interface Step {
  readonly name: string
  /** The blocks that it has added to the chain, oldest first. */
  readonly hashes: readonly Hex[]
  /** The text of reth's chain notification. */
  readonly notification: string
  /** The text of reth's response to each request, which is a method and its parameters in JSON. */
  readonly responses: Record<string, string>
}

/** Makes the requests that are to be recorded for a step. */
type Examine = (client: ExecutionClient, step: Step, genesis: string) => Promise<unknown>

const SENDER = new Wallet('reth recording')
const NOBODY = `0x${'00'.repeat(20)}` as const
/** Init code that sets slot 0 to 1, and deploys `CALLDATALOAD(0) PUSH0 SSTORE`. */
const STORE = '0x60015f55635f355f555f526004601cf3'
/** Init code that writes a slot, and then destroys its account. */
const SELF_DESTRUCTING = '0x600160005533ff'

export function readRecording(file: string): Recording {
  return JSON.parse(gunzipSync(readFileSync(file)).toString()) as Recording
}

/** Returns a client that gives the responses of a step, and fails on a request that was not recorded. */
export function replayOf({ responses }: Step): ExecutionClient {
  return clientOf(async (request) => responses[request] ?? assert.fail(`${request} is not recorded`))
}

/** Runs the chain at the reth in DROVER_RETH, and writes the recording to `file`. */
export async function record(file: string, examine: Examine): Promise<void> {
  await using stack = new AsyncDisposableStack()
  const net = stack.adopt(await Devnet.start({ alloc: fund(SENDER) }), (one) => one.stop())
  const reth = await net.addNode({ kind: 'reth' })
  const genesis = readFileSync(net.genesisFile, 'utf8')
  const nextNotification = await subscribe(reth, stack)

  const steps: Step[] = []
  for await (const [name, blocks] of buildChain(net)) {
    const hashes = blocks.map(({ hash }) => hash)
    for (const block of blocks) await net.importBlock(reth, block)
    await net.setHead(reth, hashes.at(-1) ?? assert.fail())

    const step: Step = { name, hashes, notification: await nextNotification(), responses: {} }
    const client = clientOf(async (request) => {
      const { method, params } = JSON.parse(request)
      const text = await socketRequest(reth.ipc, JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }))
      step.responses[request] = text
      return text
    })
    await examine(client, step, genesis)
    steps.push(step)
  }

  const version = String(await socketResult(reth.ipc, 'web3_clientVersion'))
  writeFileSync(file, gzipSync(JSON.stringify({ version, genesis, steps } satisfies Recording), { level: 9 }))
}

/** Builds the blocks of each step at geth alone. */
async function* buildChain(net: Devnet): AsyncGenerator<readonly [name: string, blocks: BuiltBlock[]]> {
  const to = net.nodes.slice(0, 1)
  const produce = (...txs: Hex[]) => net.produce({ txs, to })
  const addressAt = (nonce: number) => getContractAddress({ from: SENDER.address, nonce: BigInt(nonce) })
  const store = (address: Hex, value: number) =>
    SENDER.sign({ to: address, data: `0x${value.toString(16).padStart(64, '0')}` })

  const authority = new Wallet('authority')
  const delegate = async (address: Hex): Promise<Hex> => {
    const authorizationList = [await authority.authorize(address)]
    authority.nonce++
    return SENDER.sign({ type: 'eip7702', to: NOBODY, gas: 200_000n, authorizationList })
  }

  const first = addressAt(0)
  const second = addressAt(1)
  yield ['a deployment', [await produce(await SENDER.sign({ data: STORE }))]]
  yield ['a deployment of known code', [await produce(await SENDER.sign({ data: STORE }))]]
  yield ['a delegation', [await produce(await delegate(first), await store(authority.address, 7))]]
  yield ['another delegate', [await produce(await delegate(second))]]
  yield ['the end of a delegation', [await produce(await delegate(NOBODY))]]
  yield ['a deleted slot', [await produce(await store(first, 0))]]

  // Fund the address first, so that the self-destruct deletes an account of the parent's state.
  const funded = await produce(await SENDER.sign({ to: addressAt(SENDER.nonce + 1), value: 1n }))
  yield ['a payment', [funded]]
  const destroyed = await produce(await SENDER.sign({ data: SELF_DESTRUCTING }))
  yield ['a self-destruct', [destroyed]]

  const { nonce } = SENDER
  const replace = async (tx: Promise<Hex>) => net.produce({ parent: destroyed.hash, txs: [await tx], to })
  yield ['an empty block', [await produce()]]
  yield ['a reorg to a deployment', [await replace(SENDER.sign({ data: STORE, nonce }))]]
  yield [
    'a reorg to two blocks',
    [await replace(delegate(first)), await produce(await store(authority.address, 0))],
  ]
}

/** Subscribes to chain notifications, and returns a function that waits for the next one. */
async function subscribe(reth: GethNode, stack: AsyncDisposableStack): Promise<() => Promise<string>> {
  const socket = stack.adopt(connect(reth.ipc), (one) => void one.destroy())
  const lines = createInterface(socket)[Symbol.asyncIterator]()
  const next = async (): Promise<string> => (await lines.next()).value ?? assert.fail('reth has stopped')

  socket.write('{"jsonrpc":"2.0","id":1,"method":"reth_subscribeChainNotifications","params":[]}')
  assert.equal(JSON.parse(await next()).error, undefined)
  return next
}

function clientOf(respond: (request: string) => Promise<string>): ExecutionClient {
  const request = async (method: string, params: readonly unknown[]): Promise<RpcOutcome> => {
    const { result, error } = JSON.parse(await respond(JSON.stringify({ method, params })))
    return error === undefined ? { result } : { error }
  }
  const call = async (method: string, params: readonly unknown[]): Promise<unknown> => {
    const outcome = await request(method, params)
    return 'result' in outcome ? outcome.result : assert.fail(`${method}: ${outcome.error.message}`)
  }
  return { request, call } as ExecutionClient
}
