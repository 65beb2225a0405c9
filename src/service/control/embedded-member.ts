/** The member of the built-in control store that a gateway with `--control-datadir` runs in its own process. */
import { preparePort, type ProcessPort } from '#service/runtime/ports/port.ts'
import { identifyMember, maintainMembership } from '#cluster/control/client/bootstrap.ts'
import { recoverMemberId } from '#cluster/control/server/disk/data-dir.ts'
import { faultCode, hasFaultCode, messageOf } from '#base/lib/fault.ts'
import type { Scope } from '#base/lib/scope.ts'
import { USUAL_PORTS } from '#cluster/net/options.ts'
import { connectToMembers, type MemberValues, prepareMember } from './member.ts'
import { controlOptionError, parseAddress } from '#service/options/roles/control.ts'

/** How long a new gateway delays its start until it is a voter. It serves without being one, too. */
const JOIN_MS_MAX = 10_000

export interface EmbeddedMember {
  readonly port: ProcessPort
  /** Waits briefly until a new member has become a voter, if the store needs one. */
  untilJoined(): Promise<void>
}

/**
 * Opens the gateway's internal port and starts a member there, until the scope closes. The member has its own runtime, so
 * its failure does not stop the gateway.
 *
 * @throws Fault options/*, net/port-in-use, control/locked
 */
export async function startEmbeddedMember(
  values: MemberValues & { readonly control: string | undefined },
  scope: Scope,
): Promise<EmbeddedMember> {
  if (values.control === undefined || values.control.includes('://'))
    throw controlOptionError(
      '--control-datadir requires --control with the addresses of the gateways that embed a member',
    )
  const listed = values.control.split(',').map(parseAddress)
  const { runtime, start } = prepareMember(values)
  const { log, clock, random } = runtime
  const logFailure = (error: unknown): void =>
    log.error('embedded control store member failed; the gateway continues without it', {
      directory: values.controlDataPath,
      code: faultCode(error),
      error: messageOf(error),
      remedy:
        faultCode(error) === 'control/data-lost'
          ? 'if the other members have a quorum, delete the directory and restart the gateway'
          : 'fix the cause and restart the gateway, keeping the directory',
    })
  const stop = (): Promise<void> => runtime.scope.close().catch(() => {}) // `failed` reports the error
  // Log before closing, because closing waits for the disk, which may hang.
  void runtime.scope.failed.catch((error: unknown) => {
    logFailure(error)
    return stop()
  })
  const role = { kind: 'group', name: 'the gateway', services: ['control', 'head-switch'] } as const
  const listen = values.listen ?? `127.0.0.1:${USUAL_PORTS.gateway}`
  const port = await preparePort(role, { ...values, listen }, { ...runtime, scope })()
  scope.defer(stop)
  const candidate = { address: port.address, listed }
  if (!listed.includes(port.address))
    log.warn(
      'this gateway will not become a voter of the control store, because --control does not list its address',
      { address: port.address },
    )
  const peers = connectToMembers(`gateway ${port.address}`, port, runtime)
  const settled = Promise.withResolvers<void>()
  const damaged = Promise.withResolvers<void>()
  let isNew = false
  const starting = start(port, {
    ...candidate,
    peers,
    onDamage: damaged.resolve,
    async identify(disk) {
      const storedId = await recoverMemberId(disk)
      isNew = storedId === undefined
      return identifyMember({ ...candidate, storedId }, { ...peers, random }, runtime.scope.signal)
    },
  })
  let joined = Promise.resolve()
  try {
    // The gateway serves while its member waits to be repaired.
    const started = await Promise.race([starting, damaged.promise])
    if (started && isNew) joined = settled.promise
    runtime.scope.spawn('maintain the membership', async (signal) => {
      const { id } = await starting
      await maintainMembership({ ...candidate, id }, { ...peers, onSettled: settled.resolve }, signal)
    })
  } catch (error) {
    await stop()
    if (!hasFaultCode(error, ['disk/failed', 'disk/full'])) throw error
    logFailure(error)
  }
  return { port, untilJoined: () => Promise.race([joined, clock.sleep(JOIN_MS_MAX)]) }
}
