/**
 * Owns what a master reports of itself: to gateways in its status, and to the other masters in its
 * *heartbeats*, the records that it periodically writes to the feed. A setter sends a heartbeat at once if
 * heartbeats contain its value.
 *
 * The master's *phase* is `serving` while it keeps up with its node, `syncing` while it does not, and
 * `draining` while it shuts down.
 */
import type { Logger } from '#base/io/logger.ts'
import type { Phase } from '#cluster/feed/records/records.ts'
import type { StopReport, UntrustedRules } from '#cluster/link/codec/master-status.ts'
import type { MasterConditions } from '#master/metrics.ts'

interface ReportedStateDeps {
  readonly log: Logger
  readonly conditions: Pick<MasterConditions, 'set'>
  /** Sends a heartbeat immediately, if the master is publishing. */
  readonly sendHeartbeat: () => void
  /** Pushes the master's status to gateways immediately. */
  readonly statusChanged: () => void
}

export class ReportedState {
  readonly #deps: ReportedStateDeps

  #phase: Phase = 'syncing'
  #maintaining = false
  #stopped: StopReport | undefined
  #enode: string | undefined
  #mismatch: string | undefined
  #untrustedRules: UntrustedRules | undefined

  constructor(deps: ReportedStateDeps) {
    this.#deps = deps
  }

  get phase(): Phase {
    return this.#phase
  }

  /**
   * True while a maintenance lease, the permission for the node to stall, is held or requested. Heartbeats
   * then report `maintaining` as the phase.
   */
  get maintaining(): boolean {
    return this.#maintaining
  }

  /** The block that the master can prove neither by execution nor with a change source, if any. */
  get stopped(): StopReport | undefined {
    return this.#stopped
  }

  /** The enode at which other nodes reach this master's node, once it is known. */
  get enode(): string | undefined {
    return this.#enode
  }

  /** A text that names two masters that have derived different changes for a block, and the first key that differs. */
  get mismatch(): string | undefined {
    return this.#mismatch
  }

  /** Why the rules at the node's head are not trusted, or undefined if they are. */
  get untrustedRules(): UntrustedRules | undefined {
    return this.#untrustedRules
  }

  /** Changes the phase and announces it. `draining` is final: work that ends during the shutdown cannot undo it. */
  setPhase(phase: Phase): void {
    if (phase === this.#phase || this.#phase === 'draining') return

    this.#deps.log.info('master phase changed', { from: this.#phase, to: phase })
    this.#phase = phase
    this.#deps.sendHeartbeat() // the order in which masters publish depends on their phases
    this.#deps.statusChanged()
  }

  /** Announces that a maintenance lease is requested or held, or with false, that the request was rejected. */
  setMaintaining(maintaining: boolean): void {
    this.#maintaining = maintaining
    this.#deps.sendHeartbeat()
  }

  /** Announces the end of maintenance. The phase becomes `syncing`, because the node may have stalled meanwhile. */
  endMaintenance(): void {
    this.#maintaining = false
    this.setPhase('syncing')
    this.#deps.sendHeartbeat()
  }

  /** Announces a block that cannot be proven, and sets `fork/stopped`. Undefined clears both. */
  setStopped(report: StopReport | undefined): void {
    const before = this.#stopped
    if (report?.block === before?.block && report?.text === before?.text) return

    this.#stopped = report
    const fields = report && { block: report.block, remedy: report.text }
    this.#deps.conditions.set('fork/stopped', report !== undefined, fields)
    this.#deps.sendHeartbeat()
    this.#deps.statusChanged()
  }

  /** Announces the node's enode, if it has changed. */
  setEnode(enode: string): void {
    if (enode === this.#enode) return

    this.#enode = enode
    this.#deps.sendHeartbeat()
  }

  /** Records a mismatch for the status, and sets `feed/masters-differ`. Both remain until the master exits. */
  setMismatch(mismatch: string): void {
    this.#mismatch = mismatch
    this.#deps.conditions.set('feed/masters-differ', true, { mismatch })
  }

  /** Records for the status why the rules are not trusted, and sets `fork/no-rules`. Undefined clears both. */
  setUntrustedRules(untrusted: UntrustedRules | undefined): void {
    this.#untrustedRules = untrusted
    const { reason = '', remedy = '' } = untrusted ?? {}
    this.#deps.conditions.set('fork/no-rules', untrusted !== undefined, untrusted && { reason, remedy })
  }

  /**
   * Announces that the chain's rules have changed. They are not stored here, because each heartbeat looks
   * them up.
   */
  announceRules(): void {
    this.#deps.sendHeartbeat()
  }
}
