/** Serves the blocks of real clients as blocks without rules, and compares a replica's responses with theirs. */
import assert from 'node:assert/strict'
import test from 'node:test'
import type { JsonObject } from '#chain/codec/json-fields.ts'
import { Devnet } from '#test/e2e/geth/devnet.ts'
import { createMixedChain } from '#test/e2e/geth/mixed-chain.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import { needs } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY, sized } from '#test/support/size.ts'
import { scaled } from '#test/support/wait.ts'
import { assertServed, type ClientBlock, readClientBlock } from '#test/support/without-rules.ts'
import { LAST_FORK_BLOCK, OpDevnet } from './op-devnet.ts'

/** Gives Amsterdam's header fields names that no release knows, in the reverse of their order. */
function renamed<T extends JsonObject>({ blockAccessListHash, slotNumber, ...json }: T): T {
  assert.ok(blockAccessListHash !== undefined && slotNumber !== undefined)
  return { ...json, nextNumber: slotNumber, nextHash: blockAccessListHash } as JsonObject as T
}

async function assertServedFromEitherForm(client: ClientBlock): Promise<void> {
  await assertServed(client)
  await assertServed(client, { ...client, raw: undefined, rawReceipts: undefined, header: undefined })
}

test('a replica without rules responds as geth does on Amsterdam, whether or not it knows the new header fields', {
  ...needs('geth'),
  timeout: scaled(120_000),
}, async (t) => {
  Wallet.gasScale = 5n
  const chain = createMixedChain('opaque')
  const net = await Devnet.start({ alloc: chain.alloc, fork: 'amsterdam' })
  t.after(() => net.stop())
  const [node = assert.fail()] = net.nodes
  for (let number = 0; number <= sized(3, 25); number++) {
    if (number > 0) await chain.block(net)
    const client = await readClientBlock((method, ...params) => node.rpc(method, ...params), number)
    await assertServedFromEitherForm(client)
    await assertServedFromEitherForm({
      ...client,
      block: renamed(client.block),
      header: renamed(client.header ?? {}),
    })
  }
})

test('a replica without rules responds as op-geth does, from Bedrock to Jovian', {
  ...needs('op-geth'),
  ...FULL_SIZE_ONLY,
  timeout: scaled(120_000),
}, async (t) => {
  const net = await OpDevnet.start({}, 1)
  t.after(() => net.stop())
  await net.produce({})
  const [node] = net.nodes
  for (let number = 0; number <= LAST_FORK_BLOCK + 1; number++)
    await assertServedFromEitherForm(
      await readClientBlock((method, ...params) => node.rpc(method, ...params), number),
    )
})
