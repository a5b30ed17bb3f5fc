import type { ButtonHTMLAttributes } from "preact";
import { Icon, type IconName } from "./Icon";
import { notify } from "./Toast";

interface Props extends ButtonHTMLAttributes<HTMLButtonElement> {
  kind?: "primary" | "danger" | "destructive" | "quiet";
  icon?: IconName;
  /** The accessible name and tooltip, if the visible text is missing or ambiguous. */
  label?: string;
}

export function Button({ kind, icon, label, children, ...rest }: Props) {
  const classes = `button ${kind ?? ""} ${children ? "" : "icon-only"}`;
  return (
    <button type="button" class={classes} aria-label={label} title={label} {...rest}>
      {icon && <Icon name={icon} />}
      {children}
    </button>
  );
}

export function CopyButton({ text, what }: { text: string; what: string }) {
  const copy = async (button: HTMLElement) => {
    try {
      await navigator.clipboard.writeText(text);
    } catch {
      // Browsers have no clipboard API on a page that is served over plain HTTP by another host.
      const area = Object.assign(document.createElement("textarea"), { value: text, className: "visually-hidden" });
      button.after(area);
      area.select();
      const isCopied = document.execCommand("copy");
      area.remove();
      button.focus();
      if (!isCopied) return notify("The browser does not allow copying. Select the text instead.");
    }
    notify(`Copied the ${what}.`);
  };
  return <Button kind="quiet" icon="copy" label={`Copy the ${what}`} onClick={(event) => copy(event.currentTarget)} />;
}
