/**
 * Generates traffic on the dev chain. It deploys an ERC-20, transfers tokens and ether, and sends a wallet's
 * typical requests to the gateway.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Logger } from '#base/io/logger.ts'
import type { Scope } from '#base/lib/scope.ts'
import { DEV_ACCOUNTS } from './genesis.ts'
import { call, type JsonRpcUrl } from './json-rpc.ts'
import token from './token.json' with { type: 'json' }

/** Transactions in each round. There is one round per block. */
const TRANSFERS_PER_ROUND = 3
/** How often the simulated wallet refreshes. Each refresh sends five reads at once. */
const REFRESHES_PER_SECOND = 4

const SELECTORS = { mint: '0x40c10f19', transfer: '0xa9059cbb', balanceOf: '0x70a08231' } as const

/** Deploys the token, then sends transactions to the node and reads to the gateways until `scope` closes. */
export async function startTraffic(
  client: JsonRpcUrl,
  { gateways, balancer }: { readonly gateways: readonly JsonRpcUrl[]; readonly balancer: JsonRpcUrl },
  options: { readonly blockTimeMs: number; readonly log: Logger },
  scope: Scope,
): Promise<void> {
  const [owner, ...holders] = DEV_ACCOUNTS
  const address = await deploy(client, owner, scope.signal)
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

  let refreshes = 0
  const read = async (): Promise<void> => {
    // Read another account each second.
    const holder = holders[Math.floor(refreshes / REFRESHES_PER_SECOND) % holders.length] as string
    refreshes++
    const requests = [
      ['eth_blockNumber', []],
      ['eth_call', [{ to: address, data: SELECTORS.balanceOf + word(holder) }, 'latest']],
      ['eth_getBlockByNumber', ['latest', false]],
      ['eth_getBalance', [holder, 'latest']],
      ['eth_getLogs', [{ address }]],
    ] as const

    // Rotate over the gateways here, because the load balancer spreads connections and not requests. A read that
    // fails is sent again through the load balancer.
    const gateway = gateways[refreshes % gateways.length] as string
    await Promise.all(
      requests.map(([method, params]) =>
        call(gateway, method, params).catch(() => call(balancer, method, params)),
      ),
    )
  }

  scope.spawn('send transfers', (signal) =>
    repeat(sendTransfers, options.blockTimeMs, signal, (error) =>
      options.log.debug('cannot send generated transaction', { error }),
    ),
  )
  scope.spawn('send reads', (signal) =>
    repeat(read, 1_000 / REFRESHES_PER_SECOND, signal, (error) =>
      options.log.debug('generated read request failed', { error }),
    ),
  )
}

/** Deploys the token, waits until it is mined, and returns its address. */
async function deploy(client: JsonRpcUrl, from: string, signal: AbortSignal): Promise<string> {
  const hash = await send(client, { from, data: token.bytecode })
  for (;;) {
    const receipt = (await call(client, 'eth_getTransactionReceipt', [hash])) as {
      contractAddress: string
    } | null
    if (receipt !== null) return receipt.contractAddress
    await sleep(50, undefined, { signal })
  }
}

async function send(client: JsonRpcUrl, transaction: Record<string, string>): Promise<unknown> {
  return call(client, 'eth_sendTransaction', [{ gas: '0xf4240', ...transaction }])
}

/** Pads a hex value to a 32-byte ABI word, without the 0x prefix. */
function word(hex: string): string {
  return hex.slice(2).padStart(64, '0')
}

/** Runs `action` every `everyMs`, one run at a time, until `signal` aborts. A failure goes to `onError`. */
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
