/** The kinds of feed that a benchmark runs on. */
import { type KafkaBroker, makeBrokers } from '#test/support/kafka-broker.ts'
import { needs } from '#test/support/prerequisites.ts'
import { choiceFlag } from '#tools/lib/flags.ts'
import type { BenchOptions } from './bench.ts'

export const FEEDS = ['embedded', 'kafka'] as const
export type FeedKind = (typeof FEEDS)[number]

/** Lists the selected feeds that are available here. --feed selects one, and --quick the embedded one. */
export function feedsOf({ flags, quick, log }: BenchOptions): readonly FeedKind[] {
  const wanted = choiceFlag(flags, 'feed', FEEDS) ?? (quick ? 'embedded' : undefined)
  const chosen = FEEDS.filter((feed) => (wanted ?? feed) === feed)
  const missing = needs('kafka').skip
  if (missing === undefined || !chosen.includes('kafka')) return chosen
  log(`skipped: ${missing}`)
  return chosen.filter((feed) => feed !== 'kafka')
}

/** Starts one broker, and returns the address of a feed on it. */
export async function startKafka(): Promise<{ readonly address: string; stop(): Promise<void> }> {
  const { brokers, end } = await makeBrokers(1)
  const broker = brokers[0] as KafkaBroker
  await broker.start()
  return { address: `kafka://${broker.address}/bench`, stop: end }
}
