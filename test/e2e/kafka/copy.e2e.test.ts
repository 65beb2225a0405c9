/**
 * Copies a feed from an embedded host to Kafka, verifies and inspects it there, copies it back and trims it.
 * An interrupted copy resumes where it stopped.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { DEV_CHAIN_ID, devGenesis } from '#dev/genesis.ts'
import { waitForNewBlocks } from '#test/e2e/cluster/assertions.ts'
import { Anvil } from '#test/support/anvil.ts'
import { NO_SECURITY, startCluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { type KafkaBroker, makeBrokers } from '#test/support/kafka-broker.ts'
import { needs } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY } from '#test/support/size.ts'
import { scaled } from '#test/support/wait.ts'
import { feedOpener } from '#runtime/feed.ts'
import { withFeed } from '#test/e2e/cluster/published.ts'

test('a feed can be copied from an embedded host to Kafka and back', {
  ...needs('kafka', 'anvil'),
  ...FULL_SIZE_ONLY,
  timeout: scaled(400_000),
}, async () => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-copy-'))
  const genesisFile = join(dir, 'genesis.json')
  writeFileSync(genesisFile, JSON.stringify(devGenesis(1_700_000_000)))
  const { brokers, end } = await makeBrokers(1)
  const broker = brokers[0] as KafkaBroker
  await broker.start()
  const anvil = await Anvil.start(genesisFile, '--block-time', '0.2')
  const cluster = await startCluster({
    client: anvil.webSocket,
    genesisFile,
    isFromGenesis: true,
    replicas: 1,
  })
  try {
    const to = `kafka://${broker.address}/moved`
    const chain = ['--chain', String(DEV_CHAIN_ID)]
    const run = (...words: readonly string[]) => DroverProcess.run('feed', ...words, ...chain)
    const count = (output: string): number => Number(/(\d+) records copied/.exec(output)?.[1] ?? Number.NaN)

    await waitForNewBlocks(cluster.gateway.url, 1) // a master is ready before it has written its first record
    const first = await run('copy', '--from', cluster.feedAddress, '--to', to)
    assert.equal(first.code, 0, first.output)
    await waitForNewBlocks(cluster.gateway.url, 3)
    for (const process of [
      cluster.gateway.process,
      ...cluster.replicas.map((one) => one.process),
      cluster.master,
    ])
      await process.stop() // no more records are written
    const second = await run('copy', '--from', cluster.feedAddress, '--to', to)
    assert.equal(second.code, 0, second.output)
    assert.ok(count(first.output) > 0 && count(second.output) > 0, 'the copy continued')

    const [onHost, onKafka] = await Promise.all([
      run('verify', '--feed', cluster.feedAddress),
      run('verify', '--feed', to),
    ])
    assert.match(onHost.output, /records 0 to \d+ are valid: \d+ frames, head \d+/)
    assert.equal(onKafka.output, onHost.output)

    const other = new DroverProcess(
      'feed',
      'serve',
      '--datadir',
      join(dir, 'other'),
      '--listen',
      `unix:${join(dir, 'o.sock')}`,
    )
    await using _ = { [Symbol.asyncDispose]: () => other.stop() }
    await other.start()
    const back = await run('copy', '--from', to, '--to', `unix:${join(dir, 'o.sock')}`)
    assert.equal(back.code, 0, back.output)
    await other.stop()
    assert.ok(readdirSync(join(dir, 'other')).length > 0)

    const shown = await run('inspect', '--summary', '--feed', to)
    assert.match(shown.output, /generation +1 of chain \d+, cluster \S+, base 0/)
    assert.match(shown.output, /newest +block \d+.*, 20\d\d-/)
    assert.match(shown.output, /framePart +\d+ records/)
    const openFeed = feedOpener(to, NO_SECURITY, { chainId: DEV_CHAIN_ID, mayCreate: false })
    assert.equal((await withFeed({ openFeed }, (log) => log.trim(5))).first, 5)
    assert.match((await run('inspect', '--summary', '--feed', to)).output, /its record was trimmed/)
    const unproven = await run('verify', '--feed', to)
    assert.match(unproven.output, /starts at position 5/)
    assert.notEqual(unproven.code, 0)

    const missing = await DroverProcess.run('feed', 'verify', '--feed', to)
    assert.equal(missing.code, 2)
    assert.match(missing.output, /add --chain/)
  } finally {
    await cluster.stop()
    await anvil.stop()
    await end()
    rmSync(dir, { recursive: true, force: true })
  }
})
