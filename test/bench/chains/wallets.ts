/**
 * Measures what 5,000 subscriptions to the transfers of one wallet each cost for a block of 5,000 logs. The gateway and
 * geth have the same subscribers at the same time. All of the gateway's CPU time counts, but of geth's only what it
 * needs beyond that for the same kind of block without subscribers.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { toEventSelector } from 'viem'
import { WebSocket } from 'ws'
import { word } from '#test/bench/workload/calls.ts'
import { waitFor } from '#test/support/wait.ts'
import type { RecordedBlock } from './bed.ts'
import { type Measured, meanOf } from './costs.ts'
import { PROFILES } from './profiles.ts'
import { type Plan, Rig, type Sample } from './rig.ts'

const WALLETS = 5_000
const LOGS = 5_000
const SCRIPT = {
  'warm-up': { blocks: 2, logs: LOGS },
  alone: { blocks: 4, logs: LOGS },
  'first notifications': { blocks: 1, logs: LOGS },
  subscribed: { blocks: 4, logs: LOGS },
}
const TRANSFER = toEventSelector('Transfer(address,address,uint256)')
/** The connections that are opened at once. */
const CONNECT_CONCURRENCY = 50
const WAIT_MS = 120_000

export async function measureWallets(plan: Plan): Promise<Measured> {
  await using stack = new AsyncDisposableStack()
  const rig = await Rig.start({ profile: PROFILES.bsc, script: SCRIPT }, plan, stack)
  const { deployment, members } = rig
  await rig.follow('warm-up')
  const alone = await rig.follow('alone')

  plan.log(`opening ${WALLETS} subscriptions at the gateway, and as many at geth`)
  const atGateway = await subscribeWallets(members.gateway.url.replace('http', 'ws'), stack)
  const atGeth = await subscribeWallets(deployment.nodeWebSocket, stack)
  const firstIndex = deployment.blocks.length
  const untilNotified = async (): Promise<void> => {
    const expected = (deployment.blocks.slice(firstIndex) as RecordedBlock[]).flatMap(expectedIn)
    const isNotified = (): boolean => Math.min(atGateway.length, atGeth.length) >= expected.length
    await waitFor(`${expected.length} notifications`, WAIT_MS, () => isNotified() || undefined)
    for (const received of [atGateway, atGeth]) assert.deepEqual(received.toSorted(), expected.toSorted())
  }
  await rig.follow('first notifications', untilNotified)
  const subscribed = await rig.follow('subscribed', untilNotified)

  const costsOf = (samples: readonly Sample[]) => ({
    server: PROFILES.bsc.name,
    gatewayMs: meanOf(samples, ({ rolesMs }) => rolesMs.gateway),
    replicaMs: meanOf(samples, ({ rolesMs }) => rolesMs.replica),
    gethMs: meanOf(samples, ({ announceMs }) => announceMs),
  })
  const before = { what: `${LOGS} logs`, ...costsOf(alone) }
  const after = { what: `${LOGS} logs, ${WALLETS} wallets`, ...costsOf(subscribed) }
  return { rows: [before, after], figures: { wallets: after.gatewayMs / (after.gethMs - before.gethMs) } }
}

/** Subscribes each wallet on a connection of its own. Returns the list to which its notifications are added. */
async function subscribeWallets(url: string, stack: AsyncDisposableStack): Promise<string[]> {
  const received: string[] = []
  const subscribe = async (wallet: number): Promise<void> => {
    // Come from many addresses, as wallets do, because a gateway limits each caller's share.
    const localAddress = `127.1.${wallet >> 7}.${1 + (wallet & 127)}`
    const socket = new WebSocket(url, { localAddress, perMessageDeflate: false })
    stack.defer(() => socket.terminate())
    await once(socket, 'open')

    const params = ['logs', { topics: [TRANSFER, `0x${word(wallet)}`] }]
    socket.send(JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'eth_subscribe', params }))
    const [response] = await once(socket, 'message')
    assert.equal(JSON.parse(response).error, undefined)

    socket.on('message', (data: Buffer) => {
      const { blockNumber, logIndex } = JSON.parse(data.toString()).params.result
      received.push(keyOf(wallet, Number(blockNumber), Number(logIndex)))
    })
  }

  for (let first = 0; first < WALLETS; first += CONNECT_CONCURRENCY)
    await Promise.all(Array.from({ length: CONNECT_CONCURRENCY }, (_, i) => subscribe(first + i)))
  return received
}

function expectedIn({ number, notification }: RecordedBlock): string[] {
  const logs = notification.Commit.new.execution_outcome.receipts.flat().flatMap((receipt) => receipt.logs)
  return logs.flatMap(({ topics }, logIndex) => {
    const sender = Number((topics as string[])[1])
    return sender < WALLETS ? keyOf(sender, number, logIndex) : []
  })
}

function keyOf(wallet: number, blockNumber: number, logIndex: number): string {
  return `${wallet} ${blockNumber} ${logIndex}`
}
