/**
 * The transports in clients/ lose their gateway, and must still receive the same events as a subscriber of
 * geth.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import type { Log } from 'ethers'
import { createPublicClient } from 'viem'
import { DroverProvider } from '#clients/ethers.ts'
import { drover } from '#clients/viem.ts'
import { needs } from '#test/support/prerequisites.ts'
import { subscribe } from '#test/support/subscriber.ts'
import { waitFor } from '#test/support/wait.ts'
import { startTokenChain, TOKEN } from './token-chain.ts'

const WAIT_MS = 60_000

function textOf({ blockHash, data, removed }: Pick<Log, 'blockHash' | 'data' | 'removed'>): string {
  return `${blockHash} ${Number(data)} ${removed ? 'removed' : 'new'}`
}

test('the viem and ethers transports resume their subscriptions automatically', needs('geth'), async (t) => {
  await using chain = await startTokenChain({ replicas: 1 })
  const { gateway, replicas } = chain.cluster
  const url = gateway.url.replace('http', 'ws')
  const client = createPublicClient({ transport: drover(url) })
  const provider = new DroverProvider(url, undefined, {
    onRemovedLog: (log) => ethers.logs.push(textOf(log)),
  })
  t.after(() => {
    client.transport.close()
    provider.destroy()
  })
  const geth = await subscribe(chain.geth.webSocket)
  const viem = { heads: [] as number[], logs: [] as string[] }
  const ethers = structuredClone(viem)
  const errors: Error[] = []
  const onError = (error: Error) => errors.push(error)
  client.watchBlockNumber({ onBlockNumber: (number) => viem.heads.push(Number(number)), onError })
  client.watchEvent({ address: TOKEN, onLogs: (logs) => viem.logs.push(...logs.map(textOf)), onError })
  await provider.on('block', (number: number) => ethers.heads.push(number))
  await provider.on({ address: TOKEN }, (log: Log) => ethers.logs.push(textOf(log)))
  await provider.on('error', onError)
  await waitFor(
    'four subscriptions',
    WAIT_MS,
    async () =>
      /^drover_subscription_active 4$/m.exec(await (await fetch(`${gateway.url}/metrics`)).text())?.[0],
  )
  await Promise.all([client.getChainId(), provider.getBlockNumber()]) // the first cursors arrive before these responses

  const withoutGateway = async (signal: NodeJS.Signals, change: () => Promise<void>): Promise<void> => {
    await gateway.process.kill(signal)
    await change()
    await chain.served(replicas[0]?.url)
    await gateway.process.start()
    await chain.grow()
    const { hash, number } = chain.blocks.at(-1) ?? assert.fail()
    const all = () => (geth.events.logs as Log[]).map(textOf)
    await waitFor('the events of the newest block', WAIT_MS, () => {
      const hasLogs = [all(), viem.logs, ethers.logs].every((logs) => logs.at(-2)?.startsWith(hash))
      return (hasLogs && [viem, ethers].every(({ heads }) => heads.at(-1) === number)) || undefined
    })
    assert.deepEqual(
      { errors, viem: viem.logs, ethers: ethers.logs },
      { errors: [], viem: all(), ethers: all() },
    )
  }

  await t.test('subscriptions resume when the gateway stops before the first event', async () => {
    await withoutGateway('SIGTERM', () => chain.grow())
    for (const { heads } of [viem, ethers]) assert.deepEqual(heads, [2, 3])
  })
  await t.test('subscriptions resume when the gateway is killed and the chain reorgs meanwhile', async () => {
    await withoutGateway('SIGKILL', () => chain.reorg(2))
    assert.equal(viem.logs.filter((log) => log.endsWith('removed')).length, 4)
    for (const { heads } of [viem, ethers]) assert.deepEqual(heads.slice(-2), [4, 5])
  })
})
