/**
 * `drover feed verify` validates every record of a feed. `drover feed copy` copies a feed between feed hosts
 * and Kafka, preserving record positions.
 */
import { describeBlock } from '#chain/block/block-ref.ts'
import { installCommittedWasm } from '#runtime/wasm.ts'
import { resolveChainId, feedOpener, feedOptions } from '#runtime/feed.ts'
import { concatBytes, equalBytes } from '#lib/bytes.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import { createZstd } from '#io/node/compress/zstd.ts'
import type { OptionTable } from '#lib/options.ts'
import type { LogRecord, RecordLog } from '#io/record-log/record-log.ts'
import { createFeedMachine } from '#feed/fork-choice/machine.ts'
import type { FeedRecord } from '#feed/records/records.ts'
import { checkFrame } from '#feed/codec/frame-check.ts'
import { decodeRecord } from '#feed/codec/record.ts'
import { defineCommand } from '#cli/command.ts'
import { feedAddress, feedChain, oneFeedOptions } from '#options/roles/feed.ts'
import { readAll } from '#service/feed/read-all.ts'

const stateSyncOptions = {
  from: {
    ...feedAddress,
    flag: 'from',
    help: 'Source feed: host:port, unix:PATH or kafka://BROKERS/CLUSTER',
  },
  to: { ...feedAddress, flag: 'to', help: 'Target feed, which must be empty or hold a prefix of the source' },
  chain: feedChain,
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
    const open = feedOpener(values.feed, values, { chainId: resolveChainId(values), mayCreate: false })
    const log = await open()
    const verifier = createVerifier()
    const { first: oldest } = await log.bounds()
    if (oldest > 0)
      throw new Fault(
        'feed/too-old',
        `cannot verify a trimmed feed: it starts at position ${oldest}, but fork choice must be replayed from the first record. Run drover feed inspect --summary to see what remains`,
        { first: oldest },
      )
    const { first, next } = await readAll(log, 'records', verifier.verify)
    await log.close()
    process.stdout.write(
      `records ${first} to ${next - 1} are valid: ${verifier.frames()} frames, head ${verifier.head()}\n`,
    )
  },
})

export const feedCopyCommand = defineCommand({
  name: 'feed copy',
  description:
    'Copies records between feed hosts and Kafka, preserving their positions. Run the same command again to resume. No other process may write to the target.',
  examples: ['drover feed copy --from 127.0.0.1:8650 --chain 1 \\\n    --to kafka://127.0.0.1:9092/mainnet'],
  options: { ...stateSyncOptions, ...feedOptions },
  async run({ values }) {
    installCommittedWasm() // the handshake needs its hash functions
    // Open the feeds sequentially: loading the Kafka client blocks this thread, so a concurrent handshake
    // would time out.
    const from = await feedOpener(values.from, values, {
      chainId: resolveChainId({ feed: values.from, chain: values.chain }),
      mayCreate: false,
    })()
    const to = await feedOpener(values.to, values, {
      chainId: resolveChainId({ feed: values.to, chain: values.chain }),
      mayCreate: true,
    })()
    const start = await findResumePosition(from, to)
    const append = async (records: readonly LogRecord[]): Promise<void> => {
      const positions = await to.append(records.map(({ bytes }) => bytes))
      if (positions[0] !== records[0]?.position)
        throw new Fault(
          'feed/copy',
          `another process is writing to the target feed: record ${records[0]?.position} was appended at position ${positions[0]}`,
        )
    }
    const { next } = await readAll(from, 'records copied', append, start)
    process.stdout.write(`${next - start} records copied, up to position ${next - 1}\n`)
    if (values.follow)
      for await (const records of from.tail(next, new AbortController().signal)) await append(records)
    await Promise.all([from.close(), to.close()])
  },
})

/**
 * Returns the position at which to resume copying: the one after the target's last record.
 *
 * @throws Fault feed/copy if either feed was trimmed, or that record differs from the source's
 */
async function findResumePosition(from: RecordLog, to: RecordLog): Promise<number> {
  const [sourceBounds, targetBounds] = await Promise.all([from.bounds(), to.bounds()])
  if (sourceBounds.first !== 0 || targetBounds.first !== 0)
    throw new Fault('feed/copy', 'cannot copy from or to a trimmed feed: record positions would not match')
  const last = targetBounds.next - 1
  if (last < 0) return 0
  const [targetRecord] = await to.read(last, { maxBytes: 1 })
  const [sourceRecord] = await from.read(last, { maxBytes: 1 })
  if (
    targetRecord === undefined ||
    sourceRecord === undefined ||
    !equalBytes(targetRecord.bytes, sourceRecord.bytes)
  )
    throw new Fault(
      'feed/copy',
      `the target holds a different feed (record ${last} differs from the source): copy to an empty feed`,
    )
  return targetBounds.next
}

/** Creates a verifier that replays records through fork choice and checks each complete frame. */
function createVerifier() {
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
          throw new Error(`frame ${describeBlock(effect.frame.block)}: ${verdict.reason}`)
        frames++
      }
    }
  }
  return {
    verify(records: readonly LogRecord[]): void {
      for (const { position, bytes } of records) {
        try {
          step(position, decodeRecord(bytes))
        } catch (error) {
          throw new Fault(
            'feed/damaged',
            `record ${position} is invalid: ${messageOf(error)}`,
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
