/** What each piece of a member's work is given. */
import type { Clock } from '#ports/clock.ts'
import type { Logger } from '#ports/logger.ts'
import type { Random } from '#ports/random.ts'
import type { Knowledge } from '#roles/member/facts/knowledge.ts'
import type { MemberMetrics } from '#roles/member/metrics.ts'
import type { Ask, Send } from '#roles/member/net/asks.ts'
import type { Overlay } from '#roles/member/net/overlay.ts'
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
