/**
 * Generates traffic on the dev chain. It deploys an ERC-20, transfers tokens and ether, and sends a wallet's
 * typical requests to the gateway.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Logger } from '#io/logger.ts'
import { DEV_ACCOUNTS } from './genesis.ts'
import { call, type JsonRpcUrl } from './json-rpc.ts'
import token from './token.json' with { type: 'json' }

/** Transactions in each round. There is one round per block. */
const TRANSFERS_PER_ROUND = 3
const READS_PER_SECOND = 20

const SELECTORS = { mint: '0x40c10f19', transfer: '0xa9059cbb', balanceOf: '0x70a08231' } as const

export interface Traffic {
  /** Address of the ERC-20. */
  readonly token: string
  stop(): Promise<void>
}

/**
 * Deploys the token, then sends transactions to the execution client and reads to the gateway until `stop` is
 * called.
 */
export async function startTraffic(
  client: JsonRpcUrl,
  gateway: JsonRpcUrl,
  options: { readonly blockTimeMs: number; readonly log: Logger },
): Promise<Traffic> {
  const [owner, ...holders] = DEV_ACCOUNTS
  const address = await deploy(client, owner)
  await send(client, {
    from: owner,
    to: address,
    data: SELECTORS.mint + word(owner) + word('0xffffffffffffffff'),
  })

  let round = 0
  const sendTransfers = async (): Promise<void> => {
    round++
    for (let i = 0; i < TRANSFERS_PER_ROUND; i++) {
      const to = holders[(round + i) % holders.length] as string
      const amount = `0x${(round * 7 + i).toString(16)}`
      const data = SELECTORS.transfer + word(to) + word(amount)
      await send(client, i === 0 ? { from: owner, to, value: amount } : { from: owner, to: address, data })
    }
  }
  const read = async (): Promise<void> => {
    const holder = holders[round % holders.length] as string
    const balanceOf = { to: address, data: SELECTORS.balanceOf + word(holder) }
    await call(gateway, 'eth_blockNumber', [])
    await call(gateway, 'eth_call', [balanceOf, 'latest'])
  }

  const running = new AbortController()
  const tasks = [
    repeat(sendTransfers, options.blockTimeMs, running.signal, (error) =>
      options.log.debug('cannot send generated transaction', { error }),
    ),
    repeat(read, 2_000 / READS_PER_SECOND, running.signal, (error) =>
      options.log.debug('generated read request failed', { error }),
    ),
  ]
  return {
    token: address,
    async stop() {
      running.abort()
      await Promise.all(tasks)
    },
  }
}

async function deploy(client: JsonRpcUrl, from: string): Promise<string> {
  const hash = await send(client, { from, data: token.bytecode })
  for (;;) {
    const receipt = (await call(client, 'eth_getTransactionReceipt', [hash])) as {
      contractAddress: string
    } | null
    if (receipt !== null) return receipt.contractAddress
    await sleep(50)
  }
}

async function send(client: JsonRpcUrl, transaction: Record<string, string>): Promise<unknown> {
  return call(client, 'eth_sendTransaction', [{ gas: '0xf4240', ...transaction }])
}

/** Pads a hex value to a 32-byte ABI word, without the 0x prefix. */
function word(hex: string): string {
  return hex.slice(2).padStart(64, '0')
}

async function repeat(
  action: () => Promise<void>,
  everyMs: number,
  signal: AbortSignal,
  onError: (error: string) => void,
): Promise<void> {
  while (!signal.aborted) {
    const started = performance.now()
    await action().catch((error: unknown) => onError(String(error)))
    const pauseMs = Math.max(5, everyMs - (performance.now() - started))
    await sleep(pauseMs, undefined, { signal }).catch(() => {}) // aborted: the loop ends
  }
}
