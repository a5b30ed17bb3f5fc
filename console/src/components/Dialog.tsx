// Modal dialogs. They are rendered outside the page, so that an update of the page never discards a user's input.

import type { ComponentChildren, VNode } from "preact";
import { useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { ApiError } from "../api/http";
import { currentUrl } from "../lib/router";
import { Store, useStore } from "../lib/store";
import { Button } from "./Button";
import { fieldsOf, Input } from "./Fields";
import { ErrorNotice } from "./States";
import { notify } from "./Toast";

const openElement = new Store<VNode | null>(null);
currentUrl.subscribe(() => openElement.set(null));

/** Shows an element that renders a `Dialog`. */
export const openDialog = (element: VNode) => openElement.set(element);

export function DialogHost() {
  useLayoutEffect(() => () => openElement.set(null), []);
  return useStore(openElement);
}

interface Props {
  title: string;
  isWide?: boolean;
  /** The text of the submit button. A dialog without one only informs. */
  action?: string;
  isDestructive?: boolean;
  canSubmit?: boolean;
  /** Performs the action, and returns the message that reports its success. The dialog shows what it throws. */
  onSubmit?: (field: (name: string) => string) => Promise<string>;
  children: ComponentChildren;
}

export function Dialog({ title, isWide, action, isDestructive, canSubmit = true, onSubmit, children }: Props) {
  const [dialog, titleId] = [useRef<HTMLDialogElement>(null), useId()];
  const [{ isBusy, error }, setState] = useState<{ isBusy?: boolean; error?: Error }>({});
  useLayoutEffect(() => dialog.current?.showModal(), []);
  // Closing the element, unlike removing it, returns the focus to the button that opened it.
  const close = () => dialog.current?.close();
  const submit = async (form: HTMLFormElement) => {
    if (!onSubmit || isBusy || !canSubmit) return;
    setState({ isBusy: true });
    try {
      notify(await onSubmit(fieldsOf(form)));
      close();
    } catch (caught) {
      const error = ApiError.from(caught);
      if (dialog.current?.open) setState({ error });
      else notify(`${title} failed: ${error.message}`);
    }
  };
  return (
    <dialog ref={dialog} class={isWide ? "wide" : ""} aria-labelledby={titleId} onClose={() => openElement.set(null)}>
      <form onSubmit={(event) => (event.preventDefault(), submit(event.currentTarget))}>
        <h2 id={titleId}>{title}</h2>
        <div class="dialog-body">
          {children}
          {error && <ErrorNotice error={error} />}
        </div>
        <div class="dialog-footer">
          <Button onClick={close}>{action ? "Cancel" : "Close"}</Button>
          {action && (
            <Button
              type="submit"
              kind={isDestructive ? "destructive" : "primary"}
              disabled={!canSubmit}
              aria-busy={isBusy}
            >
              {action}
            </Button>
          )}
        </div>
      </form>
    </dialog>
  );
}

interface Confirmation {
  /** The title, and the text of the button. */
  action: string;
  consequence: ComponentChildren;
  /** A name that the user must type, for an action that destroys data. */
  typeToConfirm?: string;
  perform: () => Promise<string>;
}

/** Asks before a destructive action. */
export const confirmAction = (confirmation: Confirmation) => openDialog(<ConfirmDialog {...confirmation} />);

function ConfirmDialog({ action, consequence, typeToConfirm = "", perform }: Confirmation) {
  const [typed, setTyped] = useState("");
  return (
    <Dialog title={action} action={action} isDestructive canSubmit={typed === typeToConfirm} onSubmit={perform}>
      <p>{consequence}</p>
      {typeToConfirm && <Input label={`Type ${typeToConfirm} to confirm`} value={typed} onChange={setTyped} />}
    </Dialog>
  );
}
