import { useState } from "preact/hooks";

interface OpenFormProps {
  readonly label: string;
  readonly verb?: string;
  readonly linkOf: (text: string) => string;
}

/** A field for a name or an id, which leads to its page. */
export function OpenForm({ label, verb = "Open", linkOf }: OpenFormProps) {
  const [text, setText] = useState("");
  const open = (event: Event): void => {
    event.preventDefault();
    location.hash = linkOf(text);
  };
  return (
    <form class="open-form" onSubmit={open}>
      <input
        class="mono"
        required
        autocomplete="off"
        autocapitalize="none"
        placeholder={label}
        aria-label={label}
        value={text}
        onInput={({ currentTarget }) => setText(currentTarget.value)}
      />
      <button type="submit">{verb}</button>
    </form>
  );
}
