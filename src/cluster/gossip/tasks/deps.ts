/** The dependencies that a gossip member passes to each of its tasks. */
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Random } from '#base/io/random.ts'
import type { MembershipView } from '#cluster/gossip/membership/membership-view.ts'
import type { MemberMetrics } from '#cluster/gossip/metrics.ts'
import type { SendRequest, Send } from '#cluster/gossip/net/requests.ts'
import type { GossipDriver } from '#cluster/gossip/net/driver.ts'
import type { AdmissionControl } from './admission-control.ts'

export interface TaskDeps {
  readonly membership: MembershipView
  readonly gossip: GossipDriver
  readonly admission: AdmissionControl
  readonly send: Send
  readonly sendRequest: SendRequest
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly metrics: MemberMetrics
}
