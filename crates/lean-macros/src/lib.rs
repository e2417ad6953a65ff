//! The attribute `boxed`, which `ottla-lean` exports and tests.

use proc_macro::TokenStream;
use quote::quote;
use syn::{
    FnArg, ItemFn, Lifetime, ParenthesizedGenericArguments, ReceiverKind, ReturnType, TypeReference,
    parse_macro_input, parse_quote,
    visit_mut::{self, VisitMut},
};

/// Lets an `async fn` return a boxed future, so that only its own crate compiles it. Otherwise each crate that awaits the
/// function compiles it again. Each call allocates. A generic function gains nothing, and is not supported.
///
/// The future is `Send`. With `#[boxed(Sync)]` it is also `Sync`, and with `#[boxed(?Send)]` it is neither.
#[proc_macro_attribute]
pub fn boxed(option: TokenStream, function: TokenStream) -> TokenStream {
    let bounds = match option.to_string().replace(' ', "").as_str() {
        "" => quote!(+ Send),
        "Sync" => quote!(+ Send + Sync),
        "?Send" => quote!(),
        _ => return quote!(compile_error!("expected `Sync`, `?Send` or no option");).into(),
    };
    let ItemFn { attrs, vis, mut sig, block, .. } = parse_macro_input!(function as ItemFn);

    // The future borrows from all arguments, so each of their lifetimes needs a name and must outlive it.
    for parameter in sig.generics.lifetimes_mut() {
        parameter.bounds.push(parse_quote!('future));
    }
    let (mut elided, mut arguments) = (ElidedLifetimes::default(), Vec::new());
    for argument in &mut sig.inputs {
        match argument {
            FnArg::Receiver(receiver) => {
                if let ReceiverKind::Reference(_, lifetime, _) = &mut receiver.kind {
                    lifetime.get_or_insert_with(|| parse_quote!('_));
                }
                arguments.push(receiver.self_token.into());
            }
            FnArg::Typed(typed) => match &*typed.pat {
                syn::Pat::Ident(name) => arguments.push(name.ident.clone()),
                _ => return quote!(compile_error!("each argument needs a name");).into(),
            },
        }
        elided.visit_fn_arg_mut(argument);
    }
    for lifetime in elided.0 {
        sig.generics.params.push(parse_quote!(#lifetime: 'future));
    }
    sig.generics.params.push(parse_quote!('future));

    let output = match &sig.output {
        ReturnType::Default => quote!(()),
        ReturnType::Type(_, output) => quote!(#output),
    };
    sig.asyncness = None;
    sig.output = parse_quote!(-> ::std::pin::Pin<Box<dyn Future<Output = #output> #bounds + 'future>>);
    arguments.reverse();
    let statements = block.stmts;
    quote! {
        #(#attrs)*
        #[allow(clippy::type_complexity)]
        #vis #sig {
            Box::pin(async move {
                // Like an `async fn`, the future owns each whole argument, even one that it does not use. It drops them in
                // the order of these captures, which is the last argument first.
                #(let _ = &#arguments;)*
                #(#statements)*
            })
        }
    }
    .into()
}

/// Names the elided lifetimes, and collects the names.
#[derive(Default)]
struct ElidedLifetimes(Vec<Lifetime>);

impl VisitMut for ElidedLifetimes {
    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = Lifetime::new(&format!("'elided{}", self.0.len()), lifetime.span());
            self.0.push(lifetime.clone());
        }
    }

    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        reference.lifetime.get_or_insert_with(|| parse_quote!('_));
        visit_mut::visit_type_reference_mut(self, reference);
    }

    /// The lifetime in `Fn(&T)` belongs to that function.
    fn visit_parenthesized_generic_arguments_mut(&mut self, _: &mut ParenthesizedGenericArguments) {}
}
