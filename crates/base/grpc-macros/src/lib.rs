//! Internal: a replacement for `#[tonic::async_trait]` on service implementations, which compiles
//! faster.
//!
//! `async_trait` adds lifetime bounds to every method. Under such bounds rustc does not share its
//! trait cache between queries, so it proves again for every future that the server's whole state
//! is `Send`. [`macro@service`] boxes each future in a function without bounds. A call still
//! allocates once.

use proc_macro::TokenStream;
use quote::ToTokens as _;
use syn::{
    Error, FnArg, ImplItem, ImplItemFn, ItemImpl, Path, ReturnType, Type, parse_macro_input,
    parse_quote,
};

/// Implements a service trait that `tonic` generated, for a type without generic parameters.
///
/// Every method has the form `async fn name(&self, request: Request) -> Reply`.
#[proc_macro_attribute]
pub fn service(arguments: TokenStream, item: TokenStream) -> TokenStream {
    parse_macro_input!(arguments as syn::parse::Nothing);
    match expand(parse_macro_input!(item as ItemImpl)) {
        Ok(block) => block.into_token_stream().into(),
        Err(error) => error.into_compile_error().into(),
    }
}

fn expand(mut block: ItemImpl) -> Result<ItemImpl, Error> {
    let (Some((_, service, _)), true) = (&block.trait_, block.generics.params.is_empty()) else {
        let expected = "expected `impl Service for Type`, without generic parameters";
        return Err(Error::new_spanned(&block.self_ty, expected));
    };
    for item in &mut block.items {
        if let ImplItem::Fn(method) = item {
            *method = expand_method(service, &block.self_ty, method)?;
        }
    }
    Ok(block)
}

fn expand_method(service: &Path, server: &Type, method: &ImplItemFn) -> Result<ImplItemFn, Error> {
    let ImplItemFn { attrs, sig, block, .. } = method;
    let inputs: Vec<_> = sig.inputs.iter().collect();
    let (Some(_), [receiver, FnArg::Typed(argument)], ReturnType::Type(_, reply)) =
        (sig.asyncness, &inputs[..], &sig.output)
    else {
        let expected = "expected `async fn name(&self, request: Request) -> Reply`";
        return Err(Error::new_spanned(sig, expected));
    };
    let (name, request) = (&sig.ident, &argument.ty);
    // A subtrait, rather than a function, lets the body name `self` and the associated types.
    Ok(parse_quote! {
        #(#attrs)*
        fn #name<'server: 'call, 'call>(
            &'server self,
            request: #request,
        ) -> ::core::pin::Pin<Box<dyn Future<Output = #reply> + Send + 'call>> {
            type RpcFuture<'a, T> = ::core::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;
            trait Rpc: #service {
                async fn rpc(&self, request: #request) -> #reply;
                fn boxed_rpc(&self, request: #request) -> RpcFuture<'_, #reply>;
            }
            impl Rpc for #server {
                async fn rpc(#receiver, #argument) -> #reply #block
                fn boxed_rpc(&self, request: #request) -> RpcFuture<'_, #reply> {
                    Box::pin(Rpc::rpc(self, request))
                }
            }
            Rpc::boxed_rpc(self, request)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(source: &str) -> Option<String> {
        let result = expand(syn::parse_str(source).unwrap());
        result.err().map(|error| error.to_string())
    }

    #[test]
    fn an_inherent_or_generic_impl_is_refused() {
        for source in ["impl Server {}", "impl<T> Kv for Server<T> {}"] {
            assert!(error(source).unwrap().contains("`impl Service for Type`"));
        }
    }

    #[test]
    fn a_method_of_another_form_is_refused() {
        let error = |method| error(&format!("impl Kv for Server {{ {method} {{}} }}"));
        assert_eq!(error("async fn get(&self, request: Get) -> Value"), None);
        for method in [
            "fn get(&self, request: Get) -> Value",
            "async fn get(&self) -> Value",
            "async fn get(&self, request: Get, other: Get) -> Value",
            "async fn get(&self, request: Get)",
        ] {
            assert!(error(method).unwrap().contains("`async fn name("));
        }
    }
}
