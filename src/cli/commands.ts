/** All commands, in the order of the help. */
import type { Command } from './command/command.ts'
import { checkCommand } from './command/check.ts'
import { configShowCommand } from './command/config.ts'
import { keyCommands } from './command/control/keys.ts'
import { controlServeCommand } from './command/control/serve.ts'
import { steeringCommands } from './command/control/steering.ts'
import { switchCommand } from './command/control/switch.ts'
import { apiKeyCommand } from './command/edge/key-command.ts'
import { generationCommand, settingCommand } from './command/control/tables.ts'
import { withControl } from './command/control/with-control.ts'
import { dashboardCommand } from './command/dashboard/dashboard.ts'
import { topCommand } from './command/dashboard/top.ts'
import { devCommand } from './command/dev.ts'
import { drainCommand } from './command/drain.ts'
import { exportCommand } from './command/export.ts'
import { feedInspectCommand, feedServeCommand } from './command/feed/feed.ts'
import { feedCopyCommand, feedVerifyCommand } from './command/feed/feed-tools.ts'
import { feedRaiseCommand } from './command/feed/feed-raise.ts'
import { feedShowCommand } from './command/feed/feed-show.ts'
import { feedTrimCommand } from './command/feed/feed-trim.ts'
import { fenceCommand } from './command/feed/fence.ts'
import { gatewayCommand } from './command/gateway.ts'
import { importCommand } from './command/import.ts'
import { maintainCommand } from './command/maintain.ts'
import { masterCommand } from './command/master.ts'
import { membersCommand } from './command/members/members.ts'
import { replicaCommand } from './command/replica.ts'
import { statusCommand } from './command/status.ts'
import { clientCommand } from './command/snapshot/client.ts'
import { createCommand } from './command/snapshot/create.ts'
import { planCommand } from './command/snapshot/plan.ts'
import { refreshCommand } from './command/snapshot/refresh.ts'
import { listCommand, pruneCommand, verifyCommand } from './command/snapshot/repository.ts'
import { restoreCommand } from './command/snapshot/restore.ts'
import { retainCommand } from './command/snapshot/retain.ts'
import { serveCommand } from './command/snapshot/serve.ts'

const roles = [masterCommand, replicaCommand, gatewayCommand, feedServeCommand]

const others: readonly Command[] = [
  devCommand,
  ...roles.map(withControl),
  feedShowCommand,
  feedInspectCommand,
  feedTrimCommand,
  feedRaiseCommand,
  feedVerifyCommand,
  feedCopyCommand,
  ...[
    createCommand,
    listCommand,
    verifyCommand,
    pruneCommand,
    restoreCommand,
    retainCommand,
    clientCommand,
    serveCommand,
  ],
  refreshCommand,
  planCommand,
  controlServeCommand,
  ...keyCommands,
  ...steeringCommands,
  settingCommand(roles),
  generationCommand,
  apiKeyCommand,
  dashboardCommand,
  topCommand,
  statusCommand,
  membersCommand,
  drainCommand,
  switchCommand,
  maintainCommand,
  fenceCommand,
  importCommand,
  exportCommand,
  checkCommand,
]

export const commands: readonly Command[] = [...others, configShowCommand(others)]
