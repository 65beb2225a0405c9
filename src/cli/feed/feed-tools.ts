/**
 * `drover feed verify` validates every record of a feed. `drover feed copy` copies a feed between feed hosts
 * and Kafka, preserving record positions.
 */
import { installCommittedWasm } from '#runtime/wasm.ts'
import { resolveChainId, feedOpener, feedOptions } from '#runtime/feed.ts'
import { Fault } from '#lib/fault.ts'
import type { OptionTable } from '#lib/options.ts'
import type { LogRecord } from '#io/record-log/record-log.ts'
import { defineCommand } from '#cli/command.ts'
import { feedAddress, feedChain, oneFeedOptions } from '#options/roles/feed.ts'
import { readAll } from '#service/feed/read-all.ts'
import { createVerifier } from '#service/feed/verifier.ts'
import { findResumePosition, appendCopies } from '#service/feed/copy.ts'

const copyOptions = {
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
  options: { ...copyOptions, ...feedOptions },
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
    const append = (records: readonly LogRecord[]) => appendCopies(to, records)
    const { next } = await readAll(from, 'records copied', append, start)
    process.stdout.write(`${next - start} records copied, up to position ${next - 1}\n`)
    if (values.follow)
      for await (const records of from.tail(next, new AbortController().signal)) await append(records)
    await Promise.all([from.close(), to.close()])
  },
})
