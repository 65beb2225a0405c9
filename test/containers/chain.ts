/** The chain of a trial: a geth that gets a block every two seconds, behind a proxy that sees what Drover asks it. */
import { setTimeout as sleep } from 'node:timers/promises'
import { WebSocket, WebSocketServer } from 'ws'
import { type BuiltBlock, Devnet, type Hex } from '#test/e2e/geth/devnet.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { ADDRESS } from './namespaces.ts'

/** Returns the slot that its input names, and slot N holds N + 1. No transaction touches it, so only the full state has it. */
export const TABLE: Hex = `0x${'5107'.repeat(10)}`
export const SLOTS = 20_000
/** Reads 100 slots. The first key is its input, and each further one is the hash of the last key and value. */
export const WALKER: Hex = `0x${'3a1c'.repeat(10)}`
/** Reads slot 0, hashes its value 60,000 times, and returns the result. It ignores its input. */
export const HASHER: Hex = `0x${'4a54'.repeat(10)}`
/** Each block has one call of it, which emits one log. */
const LOGGER: Hex = `0x${'1099'.repeat(10)}`
const FIRST_BLOCKS = 40
const BLOCK_MS = 2_000
const FINALITY_BLOCKS = 4

export const wordOf = (n: number): Hex => `0x${n.toString(16).padStart(64, '0')}`

export interface Chain {
  /** The node key's public half, as in its enode. */
  readonly key: string
  /** The methods of the requests about `TABLE`, `WALKER` or `HASHER` that have reached the node. */
  readonly stateRequests: string[]
}

/** Starts the node with WebSocket on port 8546, but without `admin`, and with P2P on port 30303. */
export async function startChain(): Promise<Chain> {
  const sender = new Wallet('sender')
  const storage = Object.fromEntries(Array.from({ length: SLOTS }, (_, n) => [wordOf(n), wordOf(n + 1)]))
  const alloc = {
    ...fund(sender),
    [TABLE]: { balance: '0x0', code: '0x5f35545f5260205ff3', storage },
    [WALKER]: { balance: '0x0', code: '0x5f355f5260645b5f515460205260405f205f52600190038060065760205ff3' },
    [HASHER]: {
      balance: '0x0',
      code: '0x5f545f5261ea605b60205f205f52600190038060075760205ff3',
      storage: { [wordOf(0)]: wordOf(1) },
    },
    [LOGGER]: { balance: '0x0', code: '0x5f5fa0' },
  }
  const net = await Devnet.start({ alloc, nodes: 0, parentDir: process.cwd() })
  const args = `--port 30303 --nat none --cache 128 --http.api eth,admin,testing
    --ws --ws.port 8547 --ws.api eth,net,web3,debug,txpool`
  const node = await net.addNode({ kind: 'ordinary', args: args.split(/\s+/) })
  const blocks: BuiltBlock[] = []
  const produce = async (atMs: number): Promise<void> => {
    const finalized = blocks.at(-FINALITY_BLOCKS)?.hash
    const timestamp = Math.max(Math.floor(atMs / 1_000), (blocks.at(-1)?.timestamp ?? 0) + 1)
    const txs = [await sender.sign({ to: LOGGER, gas: 50_000n })]
    blocks.push(await net.produce({ txs, timestamp, safe: finalized, finalized }))
  }
  for (let left = FIRST_BLOCKS; left > 0; left--) await produce(Date.now() - left * BLOCK_MS)
  void (async () => {
    for (; ; await sleep(BLOCK_MS)) await produce(Date.now())
  })()
  const { enode } = (await node.rpc('admin_nodeInfo')) as { enode: string }
  return { key: new URL(enode).username, stateRequests: startProxy() }
}

function startProxy(): string[] {
  const stateRequests: string[] = []
  new WebSocketServer({ host: ADDRESS, port: 8546 }).on('connection', (master) => {
    const node = new WebSocket('ws://127.0.0.1:8547')
    const opened = new Promise((resolve) => node.once('open', resolve))
    master.on('message', (data) => {
      const text = String(data)
      if ([TABLE, WALKER, HASHER].some((address) => text.includes(address.slice(2))))
        stateRequests.push(/"method":"(\w+)"/.exec(text)?.[1] ?? text)
      void opened.then(() => node.send(text))
    })
    node.on('message', (data) => master.send(String(data)))
    for (const event of ['close', 'error']) {
      master.on(event, () => node.terminate())
      node.on(event, () => master.terminate())
    }
  })
  return stateRequests
}
