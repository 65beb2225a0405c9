/**
 * `drover import`: executes and verifies the blocks of an RLP chain file and writes them to a store. With
 * `--feed`, it also publishes them.
 */
import { genesisLimits } from '#chain/fork/limits.ts'
import { feedOptions } from '#runtime/feed.ts'
import { loggerFor, logOptions } from '#runtime/logging.ts'
import { progressBar, startProgress, timeLeft } from '#runtime/progress.ts'
import { runTask } from '#runtime/task.ts'
import { Fault } from '#lib/fault.ts'
import { mapOptions } from '#io/node/memory/address-space.ts'
import { floorOptions } from '#io/storage/disk-floor.ts'
import { kafkaLimits } from '#feed/kafka/limits.ts'
import { storeLimits } from '#store/lmdb/limits.ts'
import type { OptionTable } from '#lib/options.ts'
import type { ImportProgress } from '#master/import/importer.ts'
import { masterLimits } from '#master/limits.ts'
import { masterOptions } from '#master/options.ts'
import { defineCommand } from '#cli/command.ts'
import { runImport } from '#service/master/import.ts'

const importOptions = {
  id: {
    ...masterOptions.id,
    default: 'import',
    help: 'Master name under which blocks are published, unique in the cluster',
  },
  genesisPath: {
    flag: 'genesis',
    type: 'text',
    required: true,
    value: 'file',
    help: 'geth-format genesis file',
  },
  dataPath: {
    flag: 'datadir',
    type: 'text',
    value: 'dir',
    help: 'Data directory, from which an interrupted import resumes (default: <file>.store)',
  },
  feed: {
    flag: 'feed',
    type: 'text',
    address: 'feed',
    value: 'address',
    help: 'Also publish the blocks to this feed: host:port, unix:PATH or kafka://BROKERS/CLUSTER',
  },
  cluster: masterOptions.cluster,
  controlGeneration: {
    flag: 'generation',
    type: 'integer',
    min: 1,
    value: 'n',
    help: 'Generation number of a new feed (default: the one in a Kafka address, or 1)',
  },
  trie: {
    flag: 'trie',
    type: 'switch',
    default: 'true',
    help: 'Verify every state root. --no-trie is faster, but cannot import blocks older than Byzantium',
  },
} as const satisfies OptionTable

export const importCommand = defineCommand({
  name: 'import',
  description:
    'Reads RLP-encoded blocks, as `geth export` writes them. Each block is executed and checked against its header, including the state root.',
  operands: '<file>',
  examples: ['drover import chain.rlp --genesis genesis.json --feed 127.0.0.1:8650'],
  options: { ...importOptions, ...floorOptions, ...mapOptions, ...feedOptions, ...logOptions },
  limits: { ...kafkaLimits, ...masterLimits, ...storeLimits, ...genesisLimits },
  async run({ values, operands }) {
    const [path, ...extra] = operands
    if (path === undefined || extra.length > 0)
      throw new Fault(
        'options/missing',
        'expected exactly one chain file, as in: drover import chain.rlp --genesis genesis.json',
      )
    const log = loggerFor(values.id, values)
    await runTask('import', async (scope, stop) => {
      const progress = startProgress(process.stderr)
      const startedMs = performance.now()
      let last: ImportProgress | undefined
      const show = (now: ImportProgress): void => {
        last = now
        progress.show(() => progressLine(now, performance.now() - startedMs))
      }
      const dataPath = values.dataPath ?? `${path}.store`
      const { head, isComplete } = await runImport({ ...values, path, dataPath }, { log, scope, show }, stop)
      const elapsedMs = performance.now() - startedMs
      progress.end(
        last === undefined
          ? `no new blocks to import: head is block ${head.number}`
          : progressLine(last, elapsedMs),
      )
      log.info(isComplete ? 'import complete' : 'import interrupted', {
        head: head.number,
        hash: head.hash,
        blocks: last?.blocks ?? 0,
        ...(last && rates(last, elapsedMs)),
      })
      if (!isComplete)
        throw new Fault(
          'import/stopped',
          `interrupted at block ${head.number}: run the same command again to resume`,
        )
    })
  },
})

function rates({ blocks, gasUsed }: ImportProgress, elapsedMs: number) {
  const seconds = elapsedMs / 1_000
  return {
    seconds: Number(seconds.toFixed(1)),
    blocksPerSecond: Math.round(blocks / seconds),
    mgasPerSecond: Math.round(Number(gasUsed) / 1e6 / seconds),
  }
}

function progressLine(progress: ImportProgress, elapsedMs: number): string {
  const { blocksPerSecond, mgasPerSecond } = rates(progress, elapsedMs)
  const left = timeLeft(progress.bytes, progress.totalBytes, elapsedMs)
  return `${progressBar(progress.bytes, progress.totalBytes)}  block ${progress.block.number}  ${blocksPerSecond} blocks/s  ${mgasPerSecond} Mgas/s  ${left} left`
}
