/** All commands, in the order of the help. */
import type { Command } from './shared/command.ts'
import { checkCommand } from './replica/check.ts'
import { configShowCommand } from './config.ts'
import { keyCommands } from './control/keys.ts'
import { controlServeCommand } from './control/serve.ts'
import { steeringCommands } from './control/steering.ts'
import { switchCommand } from './control/switch.ts'
import { apiKeyCommand } from './gateway/key-command.ts'
import { generationCommand, settingCommand } from './control/tables.ts'
import { withControl } from './control/with-control.ts'
import { dashboardCommand } from './dashboard/dashboard.ts'
import { devCommand } from './dev/dev.ts'
import { drainCommand } from './replica/drain.ts'
import { exportCommand } from './replica/export.ts'
import { feedInspectCommand, feedServeCommand } from './feed/feed.ts'
import { feedCopyCommand, feedVerifyCommand } from './feed/feed-tools.ts'
import { feedRaiseCommand } from './feed/feed-raise.ts'
import { feedTrimCommand } from './feed/feed-trim.ts'
import { fenceCommand } from './feed/fence.ts'
import { gatewayCommand } from './gateway/gateway.ts'
import { importCommand } from './master/import.ts'
import { maintainCommand } from './master/maintain.ts'
import { masterCommand } from './master/master.ts'
import { replicaCommand } from './replica/replica.ts'
import { statusCommand } from './dashboard/status-command.ts'
import { clientCommand } from './snapshot/client.ts'
import { createCommand } from './snapshot/create.ts'
import { planCommand } from './snapshot/plan.ts'
import { refreshCommand } from './snapshot/refresh.ts'
import { listCommand, pruneCommand, verifyCommand } from './snapshot/repository.ts'
import { restoreCommand } from './snapshot/restore.ts'
import { retainCommand } from './snapshot/retain.ts'

const roles = [masterCommand, replicaCommand, gatewayCommand, feedServeCommand]

const others: readonly Command[] = [
  devCommand,
  ...roles.map((role) => withControl(role, { embedsMember: role === gatewayCommand })),
  feedInspectCommand,
  feedTrimCommand,
  feedRaiseCommand,
  feedVerifyCommand,
  feedCopyCommand,
  ...[createCommand, listCommand, verifyCommand, pruneCommand, restoreCommand, retainCommand, clientCommand],
  refreshCommand,
  planCommand,
  controlServeCommand,
  ...keyCommands,
  ...steeringCommands,
  settingCommand(roles),
  generationCommand,
  apiKeyCommand,
  dashboardCommand,
  statusCommand,
  drainCommand,
  switchCommand,
  maintainCommand,
  fenceCommand,
  importCommand,
  exportCommand,
  checkCommand,
]

export const commands: readonly Command[] = [...others, configShowCommand(others)]
