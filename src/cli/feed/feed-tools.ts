/** `drover feed verify` checks a feed from its first record to its last; `drover feed copy` puts one onto another, embedded or Kafka. */
import { describeBlock } from '#chain/block/block-ref.ts'
import { installCommittedWasm } from '#cli/shared/core.ts'
import { chainIn, feedOpener, feedOptions } from '#cli/shared/feed.ts'
import { concatBytes, equalBytes } from '#lib/bytes.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import { createZstd } from '#io/node/compress/zstd.ts'
import type { OptionTable } from '#lib/options.ts'
import type { LogRecord, RecordLog } from '#io/record-log/record-log.ts'
import { createFeedMachine } from '#feed/fork-choice/machine.ts'
import type { FeedRecord } from '#feed/records/records.ts'
import { checkFrame } from '#feed/codec/frame-check.ts'
import { decodeRecord } from '#feed/codec/record.ts'
import { defineCommand } from '#cli/shared/command.ts'
import { feedAddress, feedChainId, oneFeedOptions } from './address.ts'
import { readAll } from './read-all.ts'

const stateSyncOptions = {
  from: {
    ...feedAddress,
    flag: 'from',
    help: 'Source feed: host:port, unix:PATH or kafka://BROKERS/CLUSTER',
  },
  to: { ...feedAddress, flag: 'to', help: 'Target feed, which must be empty or hold a prefix of the source' },
  chainId: feedChainId,
  follow: { flag: 'follow', type: 'switch', help: 'Keep copying new records until stopped' },
} as const satisfies OptionTable

export const feedVerifyCommand = defineCommand({
  name: 'feed verify',
  description:
    'Recomputes the digests, roots and state changes of every block, and stops at the first invalid record.',
  examples: ['drover feed verify --feed 127.0.0.1:8650'],
  options: { ...oneFeedOptions, ...feedOptions },
  async run({ values }) {
    installCommittedWasm()
    const open = feedOpener(values.feed, values, { chainId: chainIn(values), mayCreate: false })
    const log = await open()
    const check = createCheck()
    const { first: oldest } = await log.bounds()
    if (oldest > 0)
      throw new Fault(
        'feed/too-old',
        `the feed begins at position ${oldest}: what counts on it follows from its first record, which was dropped. drover feed inspect --summary shows what remains`,
        { first: oldest },
      )
    const { first, next } = await readAll(log, 'records', check.take)
    await log.close()
    process.stdout.write(
      `records ${first} to ${next - 1} hold: ${check.frames()} frames, head ${check.head()}\n`,
    )
  },
})

export const feedCopyCommand = defineCommand({
  name: 'feed copy',
  description:
    'Copies records between feed hosts and Kafka, preserving their positions. Run the same command again to resume. No other process may write to the target.',
  examples: [
    'drover feed copy --from 127.0.0.1:8650 --chain-id 1 \\\n    --to kafka://127.0.0.1:9092/mainnet',
  ],
  options: { ...stateSyncOptions, ...feedOptions },
  async run({ values }) {
    installCommittedWasm() // hashes of the handshake
    // One after the other: loading Kafka's client blocks this thread, and a handshake under way would time out.
    const from = await feedOpener(values.from, values, {
      chainId: chainIn({ feed: values.from, chainId: values.chainId }),
      mayCreate: false,
    })()
    const to = await feedOpener(values.to, values, {
      chainId: chainIn({ feed: values.to, chainId: values.chainId }),
      mayCreate: true,
    })()
    const start = await whereToGoOn(from, to)
    const put = async (records: readonly LogRecord[]): Promise<void> => {
      const positions = await to.append(records.map(({ bytes }) => bytes))
      if (positions[0] !== records[0]?.position)
        throw new Fault(
          'feed/copy',
          `another process writes the target: record ${records[0]?.position} is at ${positions[0]}`,
        )
    }
    const { next } = await readAll(from, 'records copied', put, start)
    process.stdout.write(`${next - start} records are copied, up to position ${next - 1}\n`)
    if (values.follow)
      for await (const records of from.tail(next, new AbortController().signal)) await put(records)
    await Promise.all([from.close(), to.close()])
  },
})

/**
 * The position after the last record that both feeds hold.
 * @throws Fault feed/copy if the target holds different records
 */
async function whereToGoOn(from: RecordLog, to: RecordLog): Promise<number> {
  const [there, copied] = await Promise.all([from.bounds(), to.bounds()])
  if (there.first !== 0 || copied.first !== 0)
    throw new Fault(
      'feed/copy',
      'a feed whose beginning was dropped cannot be copied: positions would differ',
    )
  const last = copied.next - 1
  if (last < 0) return 0
  const [ours] = await to.read(last, { maxBytes: 1 })
  const [theirs] = await from.read(last, { maxBytes: 1 })
  if (ours === undefined || theirs === undefined || !equalBytes(ours.bytes, theirs.bytes))
    throw new Fault(
      'feed/copy',
      `the target holds another feed: record ${last} differs. Copy to an empty one`,
    )
  return copied.next
}

function createCheck() {
  const machine = createFeedMachine()
  const compress = createZstd()
  const parts = new Map<string, Uint8Array[]>()
  let frames = 0
  const step = (position: number, record: FeedRecord): void => {
    const { body, producer } = record
    for (const effect of machine.step(position, record)) {
      if (effect.kind === 'partsDropped') parts.delete(effect.producer)
      else if (effect.kind === 'partKept' && body.kind === 'framePart')
        parts.set(producer, [...(effect.index === 0 ? [] : (parts.get(producer) ?? [])), body.bytes])
      else if (effect.kind === 'alarm')
        process.stderr.write(`record ${position}: ${JSON.stringify(effect.alarm)}\n`)
      else if (effect.kind === 'frameComplete') {
        const verdict = checkFrame(
          concatBytes(...(parts.get(producer) ?? [])),
          effect.frame,
          'strict',
          compress,
        )
        if (verdict.kind === 'bad')
          throw new Error(`frame ${describeBlock(effect.frame.block)}: ${verdict.why}`)
        frames++
      }
    }
  }
  return {
    take(records: readonly LogRecord[]): void {
      for (const { position, bytes } of records) {
        try {
          step(position, decodeRecord(bytes))
        } catch (error) {
          throw new Fault(
            'feed/damaged',
            `record ${position} does not hold: ${messageOf(error)}`,
            { position },
            { cause: error },
          )
        }
      }
    },
    frames: () => frames,
    head(): string {
      const heads = machine.heads()
      return heads === undefined ? 'none' : describeBlock(heads.head)
    },
  }
}
