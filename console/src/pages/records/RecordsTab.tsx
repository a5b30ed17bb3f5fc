import { useState } from "preact/hooks";
import type { Topic } from "../../api/types";
import { Button } from "../../components/Button";
import { openDialog } from "../../components/Dialog";
import { setQuery, useQuery } from "../../lib/router";
import { CommandDialog } from "./CommandDialog";
import { searchCommands } from "./commands";
import { FILTERS, Filters, POSITION } from "./Filters";
import { Search } from "./Search";
import { Tail } from "./Tail";

/** Shows the records that the URL selects. Its parameters have the API's names. */
export function RecordsTab({ topic }: { topic: Topic }) {
  const query = useQuery();
  const pick = (names: string[]) => Object.fromEntries(names.map((name) => [name, query(name)]));
  const [filters, params] = [pick(FILTERS), pick([...FILTERS, ...POSITION])];
  // Submitting the same filters again must repeat the search.
  const [searches, setSearches] = useState(0);
  const repeat = () => setSearches(searches + 1);
  const key = JSON.stringify([params, searches]);
  const setLive = (live: boolean) => setQuery({ live }, { replace: false });
  const showCommand = () =>
    openDialog(<CommandDialog topic={topic.name} build={(target) => searchCommands(target, params)} />);
  const actions = (
    <>
      <Button kind="quiet" icon="terminal" label="Copy this search as a command" onClick={showCommand} />
      <Button icon="reset" onClick={repeat}>
        Refresh
      </Button>
      <Button icon="play" onClick={() => setLive(true)}>
        Live tail
      </Button>
    </>
  );
  const isLive = query("live") === "true";
  return (
    <>
      <Filters topic={topic} applied={params} isLive={isLive} onSubmit={repeat} />
      {isLive ? (
        <Tail key={key} topic={topic.name} filters={filters} onStop={() => setLive(false)} />
      ) : (
        <Search key={key} topic={topic} params={params} actions={actions} />
      )}
    </>
  );
}
