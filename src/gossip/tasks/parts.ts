/** The dependencies that a gossip member passes to each of its tasks. */
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { Random } from '#io/random.ts'
import type { Knowledge } from '#gossip/membership/knowledge.ts'
import type { MemberMetrics } from '#gossip/metrics.ts'
import type { Ask, Send } from '#gossip/net/asks.ts'
import type { Overlay } from '#gossip/net/overlay.ts'
import type { Admitted } from './admitted.ts'

export interface WorkParts {
  readonly knowledge: Knowledge
  readonly overlay: Overlay
  readonly admitted: Admitted
  readonly send: Send
  readonly ask: Ask
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly metrics: MemberMetrics
}
