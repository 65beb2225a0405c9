/** The summary of `drover feed inspect --summary`: a feed's range, size, generation, blocks and record counts. */
import { describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { formatQuantity } from '#service/options/format.ts'
import { concatBytes } from '#base/lib/bytes.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import type { LogRecord, LogSegment, TrimmableLog } from '#base/io/record-log/record-log.ts'
import type { FeedRecord, FramePart, RecordBody } from '#cluster/feed/records/records.ts'
import { decodeFrame } from '#cluster/feed/codec/frame.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import { readAll } from '#service/feed/read-all.ts'

/**
 * Yields the summary in two parts. The first needs only the feed's bounds and its first record, and so
 * appears at once. The second takes a read of the entire feed.
 */
export async function* summarizeFeed(log: TrimmableLog): AsyncGenerator<string> {
  const { first, next } = await log.bounds()
  const start = createFeedStats()
  if (first < next) {
    const records = await log.read(first, { maxBytes: 1 })
    records.forEach(start.add)
  }
  yield describeRange({ identity: await log.identity(), first, next, segments: await log.segments() }, start)

  const whole = createFeedStats()
  await readAll(log, 'records', (records) => records.forEach(whole.add))
  yield describeContents(whole)
}

interface BlockTime {
  readonly name: string
  readonly timeMs: number
}

/** Accumulates statistics over the records of a feed. */
interface FeedStats {
  add(record: LogRecord): void
  /**
   * Describes the feed's generation. Undefined if the feed's first record, which states it, has been trimmed.
   */
  generation(): string | undefined
  kinds(): ReadonlyMap<RecordBody['kind'], { readonly records: number; readonly bytes: number }>
  /** Returns the oldest and the newest block whose frame is complete. */
  blocks(): { readonly oldest: BlockTime; readonly newest: BlockTime } | undefined
}

function createFeedStats(): FeedStats {
  const kinds = new Map<RecordBody['kind'], { records: number; bytes: number }>()
  /**
   * A large frame spans several records, its *parts*. These are the parts read so far of each master's
   * current frame.
   */
  const parts = new Map<string, FramePart[]>()
  let generation: string | undefined
  /** The first and the last complete frame. */
  let ends: { oldest: readonly FramePart[]; newest: readonly FramePart[] } | undefined

  const addPart = ({ producer }: FeedRecord, part: FramePart): void => {
    const earlier = part.index === 0 ? [] : (parts.get(producer) ?? [])
    const known = [...earlier, part]
    parts.set(producer, known)

    // A frame is complete only if all its parts were read. Its last part does not prove that, because the
    // earlier ones may have been trimmed.
    const isComplete = known.length === part.count && part.index === part.count - 1
    if (!isComplete) return

    ends = { oldest: ends?.oldest ?? known, newest: known }
    parts.delete(producer)
  }

  return {
    add({ bytes }) {
      const record = decodeRecord(bytes)
      const { body, cluster } = record
      const { records = 0, bytes: sum = 0 } = kinds.get(body.kind) ?? {}
      kinds.set(body.kind, { records: records + 1, bytes: sum + bytes.length })

      if (body.kind === 'generation')
        generation ??= `${body.generation} of chain ${body.chainId}, cluster ${cluster}, base ${describeBlock(body.base)}`
      if (body.kind === 'framePart') addPart(record, body)
    },
    generation: () => generation,
    kinds: () => kinds,
    blocks: () => ends && { oldest: timeOf(ends.oldest), newest: timeOf(ends.newest) },
  }
}

/** Decodes a complete frame, and returns the name and the timestamp of its block. */
function timeOf(parts: readonly FramePart[]): BlockTime {
  const { block } = decodeFrame(concatBytes(...parts.map(({ bytes }) => bytes)), createZstd())
  return { name: describeBlock((parts[0] as FramePart).block), timeMs: block.header.timestamp * 1_000 }
}

interface FeedInfo {
  readonly identity: string
  readonly first: number
  readonly next: number
  readonly segments: readonly LogSegment[]
}

function describeRange({ identity, first, next, segments }: FeedInfo, stats: FeedStats): string {
  const bytes = segments.reduce((sum, each) => sum + each.bytes, 0)
  const begun = segments.find(({ startedMs }) => startedMs !== undefined)?.startedMs
  const inSegments = segments.length > 1 ? ` in ${segments.length} segments` : ''
  const since = begun === undefined ? '' : `, since ${iso(begun)}`
  const noGeneration =
    first > 0 ? 'unknown (its record was trimmed): a new master needs a snapshot' : 'none yet'

  return [
    line('feed', identity),
    line('generation', stats.generation() ?? noGeneration),
    line('positions', next === first ? `none (next is ${first})` : `${first} to ${next - 1}`),
    segments.length > 0 ? line('on disk', `${formatQuantity(bytes, 'bytes')}${inSegments}${since}`) : '',
  ].join('')
}

function describeContents(stats: FeedStats): string {
  const ends = Object.entries(stats.blocks() ?? {})
  return [
    ...ends.map(([end, { name, timeMs }]) => line(end, `block ${name}, ${iso(timeMs)}`)),
    ...[...stats.kinds()].map(([kind, sum]) =>
      line(kind, `${sum.records} records, ${formatQuantity(sum.bytes, 'bytes')}`),
    ),
  ].join('')
}

function line(name: string, text: string): string {
  return `${name.padEnd(12)}${text}\n`
}

function iso(ms: number): string {
  return new Date(ms).toISOString()
}
