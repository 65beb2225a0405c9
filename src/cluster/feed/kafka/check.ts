/** Checks each broker of a feed and the settings of its topic, without changing anything. */
import { faultCode, messageOf } from '#base/lib/fault.ts'
import type { KafkaTopic } from './broker.ts'
import { openKafkaClient } from './client.ts'
import type { KafkaLogOptions } from './record-log.ts'
import { inspectTopic } from './topic.ts'

export interface KafkaCheck {
  /**
   * The result for each bootstrap address, and for each address that a broker of the topic advertises. If
   * there is no topic, all advertised addresses are checked.
   */
  readonly brokers: readonly ({ readonly address: string } & (
    | { readonly roundTripMs: number }
    | {
        readonly error: string
        /** Set if the credentials were rejected, or no token was issued. */
        readonly isRejected?: boolean
      }
  ))[]
  /**
   * The number of distinct brokers that have been seen alive. One broker may appear under several addresses
   * above.
   */
  readonly brokerCount: number
  /** Undefined if no master has created the topic yet, or if too few brokers respond. */
  readonly topic: KafkaTopic | undefined
  /** Why the feed cannot be used, and what to do. */
  readonly problem: string | undefined
  /** Why the feed would not survive a power cut or the loss of a broker. */
  readonly warnings: readonly string[]
}

/** Checks a feed on Kafka. Failures are part of the result. */
export async function checkKafka(
  options: Omit<KafkaLogOptions, 'mayCreate' | 'warn' | 'peers' | 'resolver'>,
): Promise<KafkaCheck> {
  const client = openKafkaClient(options.brokers, options)

  const checkTopic = async (): Promise<Omit<KafkaCheck, 'brokers' | 'brokerCount'>> => {
    const topic = await client.topic(options.topic)
    if (topic === undefined) return { topic, problem: undefined, warnings: [] }

    const { problem, warnings } = await inspectTopic(client, topic, options)
    const lagging = topic.replicas.filter((id) => !topic.inSync.includes(id))
    return { topic, problem, warnings: [...warnings, ...lagging.map((id) => `broker ${id} is not in sync`)] }
  }
  const found = await checkTopic().catch((error) => ({
    topic: undefined,
    problem: messageOf(error),
    warnings: [],
  }))

  // Measure the bootstrap brokers and those that store the topic (Kafka's `replicas`), or all brokers if
  // there is no topic.
  const brokers = await Promise.all(
    client.retain(found.topic?.replicas ?? client.brokerIds()).map(async (broker) => {
      const { address } = broker
      try {
        // Send two requests, because the first one connects, and only the second measures the round trip.
        await broker.view(options.topic)
        await broker.view(options.topic)
        return { address, roundTripMs: broker.roundTrip.minMs() ?? 0 }
      } catch (error) {
        return {
          address,
          error: messageOf(error),
          ...(faultCode(error) === 'feed/rejected' && { isRejected: true }),
        }
      }
    }),
  )

  await client.close()
  return { ...found, brokers, brokerCount: client.brokerCount() }
}
